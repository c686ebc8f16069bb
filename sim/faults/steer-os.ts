/** An operator pauses, resumes or otherwise controls an OS rollout. */
import type { RolloutControlCommand } from '../../src/core/plan/changes/rollout-control.ts'
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface SteerOs {
  readonly kind: 'steer-os'
  readonly to: RolloutControlCommand
  readonly restoreSnapshot?: true
}

export const steerOs: FaultType<SteerOs> = {
  counters: ['rollbacks to the previous image'],
  inject: ({ world }, { machine, to, restoreSnapshot }) =>
    commandOnServer(world, machine, () =>
      to === 'limit'
        ? { verb: 'rollout', to, kind: 'os', limits: { maxUnavailable: 3, acceptDowntime: true } }
        : { verb: 'rollout', to, kind: 'os', ...(restoreSnapshot && { restoreSnapshot }) },
    ),
}
