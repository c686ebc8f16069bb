/** An operator assumes that the quorum is lost, and runs `muster recover`. */
import type { FaultType } from './fault.ts'

export interface Recover {
  readonly kind: 'recover'
  /** Whether an operator key signs the recovery. Otherwise the operator confirms on each survivor. */
  readonly signed: boolean
}

export const recover: FaultType<Recover> = {
  inject: ({ world, machine }, { signed }) => world.operator.recover(machine, signed),
}
