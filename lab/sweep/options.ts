import { flagsOf, UsageError, wholeNumber } from '../../sim/campaign/flags.ts'
import { fileIn } from '../machines/real-program.ts'
import { PHASES, type Phase } from './plan.ts'
import type { RealK3s } from './site.ts'

export const USAGE = `usage: npm run lab -- sweep [--seed N] [--nodes N,…] [--phases NAME,…] [--patience S] [--logs DIR]

  --seed N          draws the cuts (by default another one each time; it is printed)
  --nodes N,…       one cluster after the other with so many machines, 1 to 5 (1,3,2,4,1: 66 cuts)
  --phases NAME,…   cuts only in these: ${PHASES.join(', ')}
  --patience S      seconds for each thing that must come true (300; 900 with the real k3s)
  --logs DIR        keeps the logs of a cluster that failed there

K3S_BIN and K3S_BIN_NEXT name two releases of the real k3s; without them the fake runs.
MUSTER_LAB_PROGRAM names the bundle of another muster.

exit codes: 0 all clusters came back from all cuts, 1 one did not, 2 wrong usage`

export interface SweepOptions {
  readonly seed: number
  readonly sizes: readonly number[]
  readonly phases: readonly Phase[]
  readonly timeoutMs: number
  readonly logs: string | null
  readonly real: RealK3s | null
}

/** @param drawn the default seed */
export function parseOptions(args: readonly string[], env: NodeJS.ProcessEnv, drawn: number): SweepOptions {
  const [first, next] = [fileIn(env, 'K3S_BIN'), fileIn(env, 'K3S_BIN_NEXT')]
  const values = flagsOf(args, {
    seed: { type: 'string', default: String(drawn) },
    nodes: { type: 'string', default: '1,3,2,4,1' },
    phases: { type: 'string', default: PHASES.join() },
    patience: { type: 'string', default: first === null ? '300' : '900' },
    logs: { type: 'string' },
  })
  const phases = values.phases.split(',').map(phaseOf)
  if (first !== null && next === null && phases.includes('upgrade'))
    throw new UsageError('the phase upgrade needs K3S_BIN_NEXT; name the others with --phases')
  return {
    seed: wholeNumber('seed', values.seed, 0),
    sizes: values.nodes.split(',').map((size) => wholeNumber('nodes', size, 1, 5)),
    phases,
    timeoutMs: wholeNumber('patience', values.patience, 1) * 1_000,
    logs: values.logs ?? null,
    real: first === null ? null : { first, next: next ?? first },
  }
}

function phaseOf(name: string): Phase {
  const phase = PHASES.find((each) => each === name)
  if (phase === undefined) throw new UsageError(`--phases ${name}: there is no such phase`)
  return phase
}
