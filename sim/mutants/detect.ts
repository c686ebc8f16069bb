/** Runs schedules on a core with a planted bug until one of them fails. */
import { tallyOf } from '../campaign/campaign.ts'
import { readCorpus } from '../campaign/corpus.ts'
import { flagsOf, runCommand, wholeNumber } from '../campaign/flags.ts'
import { drawSchedule } from '../engine/draw-schedule.ts'
import type { Schedule } from '../engine/schedule.ts'
import { drawMixed } from '../seeds/mixed-releases.ts'
import { drawRack } from '../seeds/racks.ts'
import { mutants } from './list.ts'

const USAGE = `usage: node --import HOOK sim/mutants/detect.ts [--seeds N] [--from N] [--kind KIND]

  --seeds N    stop after this many seeds (1000)
  --from N     the first seed (1)
  --kind KIND  run only the seeds of this kind

Prints the result as JSON. Exit codes: 0, 2 wrong usage`

const KINDS: Readonly<Record<string, (schedule: Schedule) => boolean>> = {
  slots: ({ hasSlots }) => hasSlots === true,
  address: ({ cluster }) => cluster.address !== undefined,
  failover: ({ cluster }) => cluster.failoverAfterMs !== undefined,
  'guarded-commands': ({ hasGuardedCommands }) => hasGuardedCommands === true,
  manifests: ({ faults }) => faults.some(({ kind }) => kind === 'manifest'),
  shutdowns: ({ faults }) => faults.some(({ kind }) => kind === 'shutdown'),
  'quorum-losses': ({ faults }) => faults.some(({ kind }) => kind === 'quorum-loss'),
}

/** The kinds of seed that have a generator of their own. */
const GENERATORS: Readonly<Record<string, (seed: number) => Schedule>> = { mixed: drawMixed, racks: drawRack }

export interface MutantResult {
  /** The violation that revealed the bug, or null if there was none. */
  readonly by: string | null
  readonly seeds: number
}

/** This many seeds run before the rest of the corpus. */
const EARLY_SEEDS = 20
/** One in this many seeds runs twice, to detect nondeterminism. */
const RERUN_EVERY = 50

process.exitCode = await runCommand(USAGE, async (args) => {
  const values = flagsOf(args, {
    seeds: { type: 'string', default: '1000' },
    from: { type: 'string', default: '1' },
    kind: { type: 'string', default: 'any' },
  })
  const seeds = wholeNumber('seeds', values.seeds, 1)
  const from = wholeNumber('from', values.from, 0)
  const isMixed = values.kind === 'mixed'
  const mutant = mutants.find(({ name }) => name === process.env.MUSTER_MUTANT)
  const mark = isMixed ? 'level-' : (mutant?.schedule ?? slugOf(mutant?.name ?? ''))
  const corpus = readCorpus().map(({ name, schedule }) => ({ name, schedule, replay: `corpus ${name}` }))
  const isOwn = ({ name }: { readonly name: string }): boolean => mark !== '' && name.startsWith(mark)
  let drawn = 0
  let next = from
  const nextFrom = (seed: number): Schedule => {
    const schedule = (GENERATORS[values.kind] ?? drawSchedule)(seed)
    const isWanted = KINDS[values.kind]?.(schedule) ?? true
    return isWanted ? schedule : nextFrom(seed + 1)
  }
  function* schedules(): Iterable<{ readonly schedule: Schedule; readonly replay: string }> {
    yield* corpus.filter(isOwn)
    for (let i = 0; i < seeds; i++) {
      if (!isMixed && i === Math.min(EARLY_SEEDS, seeds - 1)) yield* corpus.filter((entry) => !isOwn(entry))
      const schedule = nextFrom(next)
      next = schedule.seed + 1
      drawn += 1
      yield { schedule, replay: `seed ${schedule.seed}` }
    }
  }
  const { failures } = await tallyOf(schedules(), { first: true, rerunEvery: RERUN_EVERY })
  const lines = failures[0]?.text.split('\n')
  const [firstLine] = lines ?? []
  const where = lines?.at(-1)?.trim() ?? ''
  const prefix = where.startsWith('corpus') ? `${where}: ` : ''
  const by = firstLine === undefined ? null : `${prefix}${firstLine}`
  const result: MutantResult = { by, seeds: drawn }
  console.log(JSON.stringify(result))
  return 0
})

/** Returns the file name prefix of this mutant's schedules in the corpus. */
function slugOf(name: string): string {
  return name
    .toLowerCase()
    .replaceAll('’', '')
    .replaceAll(/[^a-z0-9]+/g, '-')
}
