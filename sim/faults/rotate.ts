/** An operator rotates the tokens. */
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface Rotate {
  readonly kind: 'rotate'
  readonly acceptDowntime: boolean
}

export const rotate: FaultType<Rotate> = {
  counters: ['k3s tokens rotated'],
  inject: ({ world }, { machine, acceptDowntime }) =>
    commandOnServer(world, machine, () => ({ verb: 'rotate', acceptDowntime })),
}
