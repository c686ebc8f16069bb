/** An operator runs a command on all machines with `muster run --all`. */
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface RunAll {
  readonly kind: 'run-all'
  readonly how: 'reboots' | 'stops' | 'nothing'
  readonly ms: number
  readonly end: 'succeeds' | 'fails'
  readonly acceptDowntime: boolean
}

export const runAll: FaultType<RunAll> = {
  counters: ['ordered commands begun', 'commands on all machines', 'commands on all machines halted'],
  inject: ({ world }, { machine, how, ms, end, acceptDowntime }) =>
    commandOnServer(world, machine, () => ({
      verb: 'run-all',
      words: [how, String(ms), end],
      reboots: how === 'reboots',
      drains: world.pods !== null,
      timeoutMs: world.pods === null ? 120_000 : 600_000,
      acceptDowntime,
    })),
}

export interface SteerAll {
  readonly kind: 'steer-all'
  readonly to: 'pause' | 'resume' | 'abort'
}

export const steerAll: FaultType<SteerAll> = {
  inject: ({ world }, { machine, to }) =>
    commandOnServer(world, machine, ({ errand }) => (errand === undefined ? null : { verb: 'rollout', to })),
}
