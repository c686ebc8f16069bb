/** An operator pauses or resumes a rollout of k3s settings. */
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface Steer {
  readonly kind: 'steer'
  readonly to: 'pause' | 'resume'
}

export const steer: FaultType<Steer> = {
  inject: ({ world }, { machine, to }) =>
    commandOnServer(world, machine, ({ settings }) =>
      settings.k3s === null ? null : { verb: 'rollout', to },
    ),
}
