/** Backups of volumes on one machine with ext4: the pause that a writer sees, and how the cost grows. */
import { setTimeout as sleep } from 'node:timers/promises'
import { installMissing } from '../machines/packages.ts'
import { createRig } from '../volumes/rig.ts'
import { sqliteOf, sqliteWriter } from '../volumes/sqlite.ts'
import type { Figure } from './figure.ts'
import type { Bench } from './setting.ts'

const filesOf = (gigabytes: number): string =>
  `${sqliteOf(1)}; for n in $(seq ${gigabytes}); do mkdir $n; head -c 1000000000 /dev/urandom | split -a 3 -b 500000 - $n/; done`

const VOLUMES = {
  'SQLite of 500 MB': sqliteOf(500),
  '1 GB in 2,000 files': filesOf(1),
  '10 GB in 20,000 files': filesOf(10),
}

/** In milliseconds, since the last call. */
const LONGEST_GAP = `sqlite3 -cmd '.timeout 60000' till.db 'select max(gap) from (select at - lag(at) over (order by id) as gap from sales); delete from sales'`
/** In KiB. */
const RESTIC_MEMORY = `ps -o comm=,rss= --ppid ${process.pid} | awk '$1 == "restic" { print $2 }'`

export async function volumes({ runs, say }: Pick<Bench, 'runs' | 'say'>): Promise<Figure[]> {
  await installMissing('lab', say)
  const figures: Figure[] = []
  for (const [name, fill] of Object.entries(VOLUMES)) {
    say(`volumes: ${name}`)
    const figure = (what: string, unit: string, samples: number[], below?: number) =>
      figures.push({
        name: `${name}: ${what}`,
        unit,
        samples,
        target: below === undefined ? null : { bound: 'below', value: below },
      })
    await using rig = await createRig({ size: '40G' })
    await rig.sh(`${fill}; sync -f .`, rig.path)
    rig.pod(sqliteWriter('wal'))
    let resticKib = 0
    const timed = async <T>(work: Promise<T>) => {
      const began = performance.now()
      const ended = work.then((given) => ({ given, seconds: (performance.now() - began) / 1_000 }))
      while (!(await Promise.race([ended, sleep(1_000)])))
        resticKib = Math.max(resticKib, Number(await rig.sh(RESTIC_MEMORY)))
      return await ended
    }
    const first = await timed(rig.save())
    const later = []
    for (let run = 0; run < runs; run++) {
      await rig.sh(LONGEST_GAP, rig.path)
      const { given, seconds } = await timed(rig.save())
      if (given.misfit !== null) throw new Error(given.misfit)
      later.push({ seconds, pausedMs: given.pausedMs, gapMs: Number(await rig.sh(LONGEST_GAP, rig.path)) })
    }
    figure(
      'pause',
      'ms',
      later.map(({ pausedMs }) => pausedMs),
      2_000,
    )
    figure(
      'longest wait of a writer',
      'ms',
      later.map(({ gapMs }) => gapMs),
      2_000,
    )
    figure('first backup', 's', [first.seconds])
    figure(
      'later backup',
      's',
      later.map(({ seconds }) => seconds),
    )
    await rig.sh('rm -r disk/.muster/till/mirror; sync -f disk; fstrim disk')
    figure('restore', 's', [(await timed(rig.restore(first.given.snapshot))).seconds])
    figure('memory of restic', 'MiB', [resticKib / 1_024])
    figure('peak memory of muster', 'MiB', [process.resourceUsage().maxRSS / 1_024])
  }
  return figures
}
