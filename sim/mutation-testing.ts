/**
 * `npm run sim:sample`: mutation testing of src/core. A mutation that survives is a gap in the tests and the
 * simulator, or unnecessary code.
 */
import { flagsOf, runCommand, UsageError, wholeNumber } from './campaign/flags.ts'
import { judge, type MutationVerdict } from './mutation-testing/judge.ts'
import type { MutationSite } from './mutation-testing/site.ts'
import { allSites, drawSites } from './mutation-testing/sites.ts'

const USAGE = `usage: node sim/mutation-testing.ts [--seed N] [--count N] [--skip N] [--only WORD] [--minutes N] [--seeds N] [--json]

  --seed N      which sample (1)
  --count N     how many of it (100)
  --skip N      without the first so many of it: goes on where another run ended (0)
  --only WORD   only slips whose place or change holds this word, such as a file's name
  --minutes N   begin no other after that time (60)
  --seeds N     seeds of the simulator that each must survive; 0: the core's own tests alone (200)
  --sim         the simulator alone, without the core's own tests
  --jobs N      so many at once (1)
  --json        one document on stdout

exit codes: 0 all noticed or known to be equivalent, 1 one survived, 2 wrong usage`

interface Judged extends MutationVerdict {
  readonly number: number
  readonly site: MutationSite
}

process.exitCode = await runCommand(USAGE, async (args) => {
  const values = flagsOf(args, {
    seed: { type: 'string', default: '1' },
    count: { type: 'string', default: '100' },
    skip: { type: 'string', default: '0' },
    only: { type: 'string', default: '' },
    minutes: { type: 'string', default: '60' },
    seeds: { type: 'string', default: '200' },
    sim: { type: 'boolean', default: false },
    jobs: { type: 'string', default: '1' },
    json: { type: 'boolean', default: false },
  })
  const seed = wholeNumber('seed', values.seed, 0)
  const skip = wholeNumber('skip', values.skip, 0)
  const count = wholeNumber('count', values.count, 1)
  const until = performance.now() + 60_000 * wholeNumber('minutes', values.minutes, 1)
  const bounds = { seeds: wholeNumber('seeds', values.seeds, 0), units: !values.sim }
  const all = allSites()
  const chosen = drawSites(all, seed)
    .map((site, i) => ({ site, number: i + 1 }))
    .filter(({ site }) => `${placeOf(site)} ${site.change}`.includes(values.only))
    .slice(skip, skip + count)
  if (chosen.length === 0) throw new UsageError(`no slip's place holds ${JSON.stringify(values.only)}`)

  const judged: Judged[] = []
  const waiting = [...chosen]
  const work = async (): Promise<void> => {
    for (let next = waiting.shift(); next !== undefined; next = waiting.shift()) {
      const one = { ...next, ...(await judge(next.site, bounds)) }
      judged.push(one)
      if (!values.json) console.log(lineOf(one))
      if (performance.now() > until) waiting.length = 0
    }
  }
  await Promise.all(Array.from({ length: wholeNumber('jobs', values.jobs, 1) }, work))

  const number = (of: (one: Judged) => boolean): number => judged.filter(of).length
  const totals = {
    possible: all.length,
    drawn: judged.length,
    killedByUnit: number(({ judge }) => judge === 'unit'),
    killedBySim: number(({ judge }) => judge === 'sim'),
    killedByTime: number(({ judge }) => judge === 'time'),
    equivalent: number(({ fate }) => fate === 'equivalent'),
    survived: number(({ fate }) => fate === 'survived'),
  }
  if (values.json) console.log(JSON.stringify({ seed, skip, totals, slips: judged }))
  else {
    console.log(
      Object.entries(totals)
        .map(([name, n]) => `${name} ${n}`)
        .join(', '),
    )
    if (judged.length < chosen.length)
      console.log(`the time is over: go on with --skip ${skip + judged.length}`)
  }
  return totals.survived === 0 ? 0 : 1
})

function placeOf({ file, line }: MutationSite): string {
  return `${file}:${line}`
}

function lineOf({ number, site, fate, judge, by, seconds }: Judged): string {
  const head = `${fate === 'killed' ? `by ${judge}` : fate}`.padEnd(10)
  const cost = `${seconds.toFixed(0).padStart(4)} s`
  return `${String(number).padStart(5)} ${head} ${cost}  ${placeOf(site)}  ${site.change.slice(0, 200)}${by === '' ? '' : `\n${' '.repeat(24)}${by.slice(0, 160)}`}`
}
