/** Runs many seeds, and reports their events and violations. */
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { errorText } from '../src/core/base/error-text.ts'
import { print, summaryOf, type Tally, tallyOf, verdict } from './campaign/campaign.ts'
import { readCorpus, readEntry } from './campaign/corpus.ts'
import { flagsOf, runCommand, UsageError, wholeNumber } from './campaign/flags.ts'
import { shrink, sizeOf } from './campaign/shrink.ts'
import { tallyInParallel } from './campaign/threads.ts'
import { REQUIRED_COUNTERS } from './engine/counters.ts'
import { sha256 } from './engine/crypto.ts'
import { drawSchedule } from './engine/draw-schedule.ts'
import { runSchedule } from './engine/run-schedule.ts'
import type { Schedule } from './engine/schedule.ts'
import { createTrace } from './engine/trace.ts'
import { drawMixed, MIXED_REQUIRED_COUNTERS } from './seeds/mixed-releases.ts'
import { drawRack } from './seeds/racks.ts'

const USAGE = `usage: npm run sim -- [--fresh [--seeds N]] [--json]
       npm run sim -- --seeds N [--from N] [--first] [--json]
       npm run sim -- --seed N [--everything | --shrink]
       npm run sim -- --schedule FILE [--everything | --shrink]
       npm run sim -- --corpus [--json]
       npm run sim -- explore|mutants|disks|volumes|volume-mutants|standby|standby-mutants|crowd|versions [FLAG…]

  The default is --fresh.

  --seeds N        how many seeds (3000)
  --from N         the first seed (1)
  --fresh          derive the first seed from the commit, and also run the corpus
  --mixed          with --seeds or --seed: mix earlier releases with this one
  --racks          with --seeds or --seed: start more machines than expected at once
  --first          end at the first failure
  --json           print the result as JSON
  --seed N         replay one seed as a transcript
  --schedule FILE  replay a schedule of the corpus, or a shrunk one
  --everything     include heartbeats, gossip and timers
  --shrink         minimise a failing schedule, save it and print its trace
  --out FILE       where to save it (a temporary file)
  --runs N         runs that shrinking may take (400)
  --corpus         replay all saved schedules

exit codes: 0 no violation, 1 a rule broke or nothing was proven, 2 wrong usage`

/** One in this many seeds runs twice, to compare the digests. */
const RERUN_EVERY = 50

interface SeedKind {
  readonly draw: (seed: number) => Schedule
  /** The command line flags that select this kind. */
  readonly flags: readonly string[]
}

process.exitCode = await runCommand(USAGE, async (args) => {
  const values = flagsOf(args, {
    seeds: { type: 'string' },
    from: { type: 'string' },
    seed: { type: 'string' },
    schedule: { type: 'string' },
    corpus: { type: 'boolean', default: false },
    fresh: { type: 'boolean', default: false },
    mixed: { type: 'boolean', default: false },
    racks: { type: 'boolean', default: false },
    first: { type: 'boolean', default: false },
    json: { type: 'boolean', default: false },
    everything: { type: 'boolean', default: false },
    shrink: { type: 'boolean', default: false },
    out: { type: 'string' },
    runs: { type: 'string', default: '400' },
  })
  const { seed, schedule, from, seeds } = values
  const modes = [seeds ?? from, seed, schedule, values.corpus ? '' : undefined]
  if (modes.filter((way) => way !== undefined).length > 1) {
    throw new UsageError('--seeds, --seed, --schedule and --corpus exclude each other')
  }
  const runs = wholeNumber('runs', values.runs, 1)
  const kind = seedKindOf(values)
  let one: Schedule | null = null
  if (seed !== undefined) one = kind.draw(wholeNumber('seed', seed, 0))
  if (schedule !== undefined) one = scheduleIn(schedule)
  if (values.shrink && one === null) throw new UsageError('--shrink requires --seed or --schedule')
  if (one !== null) {
    return values.shrink ? await shrinkAndReplay(one, runs, values.out) : await replay(one, values.everything)
  }

  const count = wholeNumber('seeds', seeds ?? '3000', 1)
  const options = { first: values.first, rerunEvery: RERUN_EVERY }
  const started = performance.now()
  const tallies: Tally[] = []
  let required: readonly string[] = []
  let generated = 0
  if (values.corpus) tallies.push(await tallyOf(corpusSchedules(), options))
  else if (values.first || values.mixed || values.racks) {
    if (values.mixed && !values.first) required = MIXED_REQUIRED_COUNTERS
    tallies.push(await tallyOf(seededSchedules(wholeNumber('from', from ?? '1', 0), count, kind), options))
  } else {
    const isFresh = values.fresh || (from === undefined && seeds === undefined)
    const first = isFresh ? freshSeed() : wholeNumber('from', from ?? '1', 0)
    required = REQUIRED_COUNTERS
    generated = count
    if (isFresh) {
      if (!values.json) console.log(`${count} seeds from ${first}, and the corpus`)
      tallies.push(await tallyOf(corpusSchedules(), options))
    }
    tallies.push(...(await tallyInParallel({ from: first, count, rerunEvery: RERUN_EVERY })))
  }
  const scope = values.corpus ? 'corpus' : generated
  const summary = summaryOf(tallies, (performance.now() - started) / 1000, required, scope)
  if (values.json) console.log(JSON.stringify(summary))
  else print(summary)
  const failing = tallies.flatMap(({ failures }) => failures).find((failure) => failure.schedule !== null)
  if (!values.json && failing?.schedule != null) await shrinkAndReplay(failing.schedule, runs, values.out)
  return summary.violations.length === 0 ? 0 : 1
})

/** Derives the first seed from the current commit, so that each commit tests different seeds. */
function freshSeed(): number {
  const { stdout } = spawnSync('git', ['rev-parse', 'HEAD'], { encoding: 'utf8', cwd: import.meta.dirname })
  return Number.parseInt(sha256(new TextEncoder().encode(stdout?.trim() ?? '')).slice(0, 10), 16)
}

function seedKindOf({ mixed, racks }: { readonly mixed: boolean; readonly racks: boolean }): SeedKind {
  if (mixed && racks) throw new UsageError('--mixed and --racks exclude each other')
  if (mixed) return { draw: drawMixed, flags: ['--mixed'] }
  if (racks) return { draw: drawRack, flags: ['--racks'] }
  return { draw: drawSchedule, flags: [] }
}

function* seededSchedules(from: number, count: number, { draw, flags }: SeedKind) {
  for (let seed = from; seed < from + count; seed++) {
    yield {
      schedule: draw(seed),
      replay: ['npm run sim -- --seed', seed, ...flags].join(' '),
    }
  }
}

function* corpusSchedules() {
  for (const { name, schedule, exemptions } of readCorpus()) {
    yield { schedule, exemptions, replay: `npm run sim -- --schedule sim/corpus/${name}.json` }
  }
}

function scheduleIn(path: string): Schedule {
  try {
    return readEntry(path, path).schedule
  } catch (error) {
    throw new UsageError(`${path} is not a schedule: ${errorText(error)}`)
  }
}

async function replay(schedule: Schedule, everything: boolean): Promise<number> {
  const { seed, machines, faults, network, byzantine, cluster, calmAt } = schedule
  console.log(
    `seed ${seed}: ${machines.length} machines expect ${machines.map((m) => m.expect).join()}, ${cluster.distribution}, servers ${cluster.servers}, calm at ${calmAt / 1000} s`,
  )
  console.log(
    `network ${JSON.stringify(network)}${byzantine === null ? '' : `, a Byzantine node ${JSON.stringify(byzantine)}`}`,
  )
  for (const fault of faults) console.log(`fault ${JSON.stringify(fault)}`)
  const trace = createTrace((line) => console.log(line), { everything, showsReceived: true })
  const result = await runSchedule(schedule, trace)
  console.log(verdict(seed, result))
  return result.violation === null ? 0 : 1
}

async function shrinkAndReplay(schedule: Schedule, runs: number, out: string | undefined): Promise<number> {
  const shrunk = await shrink(schedule, runs)
  if (shrunk === null) {
    console.log(`seed ${schedule.seed} breaks nothing: there is nothing to shrink`)
    return 0
  }
  const path = out ?? join(tmpdir(), `muster-seed-${schedule.seed}.json`)
  const found = shrunk.rule === 0 ? shrunk.message : `rule ${shrunk.rule}: ${shrunk.message}`
  writeFileSync(path, `${JSON.stringify({ found, exemptions: [], schedule: shrunk.schedule }, null, 2)}\n`)
  console.log(`\nshrunk in ${shrunk.runs} runs: ${sizeOf(schedule)} → ${sizeOf(shrunk.schedule)}`)
  console.log(`  npm run sim -- --schedule ${path}\n`)
  // If the core throws, the trace has already been printed up to that point.
  return await replay(shrunk.schedule, false).catch((error: unknown) => {
    console.log(String(error))
    return 1
  })
}
