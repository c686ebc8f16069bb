/**
 * Runs the simulator with each planted bug, which is a small patch that is applied as the core loads. An undetected bug
 * shows a gap in the simulation or in the oracles.
 */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { flagsOf, runCommand, UsageError, wholeNumber } from './campaign/flags.ts'
import type { MutantResult } from './mutants/detect.ts'
import { mutants } from './mutants/list.ts'
import { type Mutant, patchesOf } from './mutants/mutant.ts'

const USAGE = `usage: npm run sim -- mutants [--seeds N] [--from N] [--only WORD] [--share I/N] [--json]

  --seeds N    the maximum number of seeds for each mutant (1000)
  --from N     the first seed (1)
  --only WORD  only mutants whose name contains this word
  --share I/N  only every N-th mutant, beginning with the I-th: 1/4 … 4/4 are all of them
  --json       print the result as JSON

exit codes: 0 all killed, 1 one survived or its text is not in the core any more, 2 wrong usage`

interface Outcome {
  readonly name: string
  readonly outcome: 'killed' | 'survived' | 'lost'
  /** The number of seeds that ran before the bug was detected or the search ended. */
  readonly seeds: number
  readonly seconds: number
  readonly by: string
}

const core = new URL('../src/core/', import.meta.url)
const detect = fileURLToPath(new URL('./mutants/detect.ts', import.meta.url))
const disks = fileURLToPath(new URL('./disks/run.ts', import.meta.url))
const hook = new URL('./mutants/hook.ts', import.meta.url).href

process.exitCode = await runCommand(USAGE, (args) => {
  const values = flagsOf(args, {
    seeds: { type: 'string', default: '1000' },
    from: { type: 'string', default: '1' },
    only: { type: 'string', default: '' },
    share: { type: 'string', default: '1/1' },
    json: { type: 'boolean', default: false },
  })
  const seeds = wholeNumber('seeds', values.seeds, 1)
  const from = wholeNumber('from', values.from, 0)
  const chosen = shareOf(
    mutants.filter(({ name }) => name.includes(values.only)),
    values.share,
  )
  if (chosen.length === 0) throw new UsageError(`no mutant's name contains ${JSON.stringify(values.only)}`)
  const outcomes = chosen.map((mutant) => {
    const outcome = outcomeOf(mutant, from, seeds)
    if (!values.json) console.log(lineOf(outcome))
    return outcome
  })
  const killed = outcomes.filter(({ outcome }) => outcome === 'killed').length
  if (values.json) console.log(JSON.stringify({ mutants: outcomes, killed, of: outcomes.length }))
  else console.log(`${killed} of ${outcomes.length} mutants killed`)
  return killed === outcomes.length ? 0 : 1
})

function shareOf(all: readonly Mutant[], text: string): Mutant[] {
  const [share, of] = text.split('/').map((part) => wholeNumber('share', part, 1))
  if (share === undefined || of === undefined || share > of) {
    throw new UsageError(`--share is ${JSON.stringify(text)}, but must look like 1/4`)
  }
  return all.filter((_mutant, i) => i % of === share - 1)
}

function outcomeOf(mutant: Mutant, from: number, seeds: number): Outcome {
  const { name } = mutant
  const lost = patchesOf(mutant).find(
    (patch) => readFileSync(new URL(patch.file, core), 'utf8').split(patch.from).length !== 2,
  )
  if (lost !== undefined) {
    return {
      name,
      outcome: 'lost',
      seeds: 0,
      seconds: 0,
      by: `its text is not there exactly once in ${lost.file}`,
    }
  }
  const started = performance.now()
  const script =
    mutant.seedKind === 'disks'
      ? [disks, '--json']
      : [detect, ...(mutant.seedKind ? ['--kind', mutant.seedKind] : [])]
  const args = ['--import', hook, ...script, '--seeds', String(seeds), '--from', String(from)]
  const { stdout, stderr } = spawnSync(process.execPath, args, {
    env: { ...process.env, MUSTER_MUTANT: name },
    encoding: 'utf8',
    maxBuffer: 1 << 28,
  })
  const seconds = (performance.now() - started) / 1000
  let result: MutantResult
  try {
    result = JSON.parse(stdout)
  } catch {
    return { name, outcome: 'lost', seeds: 0, seconds, by: `it does not run: ${stderr.slice(0, 300)}` }
  }
  const { by } = result
  // A patch that uses a name that no longer exists proves nothing about the oracles.
  if (by?.includes('ReferenceError')) return { name, outcome: 'lost', seeds: 0, seconds, by }
  return { name, outcome: by === null ? 'survived' : 'killed', seeds: result.seeds, seconds, by: by ?? '' }
}

function lineOf({ name, outcome, seeds, seconds, by }: Outcome): string {
  const cost = `${String(seeds).padStart(5)} seeds ${seconds.toFixed(0).padStart(4)} s`
  return `${outcome.padEnd(8)} ${cost}  ${name}${by === '' ? '' : `\n${' '.repeat(27)}${by.slice(0, 160)}`}`
}
