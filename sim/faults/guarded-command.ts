/** A person runs a command under an act, on this machine. */
import type { FaultType } from './fault.ts'

export interface GuardedCommand {
  readonly kind: 'errand'
  readonly how: 'reboots' | 'stops' | 'nothing'
  readonly ms: number
  readonly patienceMs: number
  /** The daemon is told when the person loses patience. */
  readonly says: boolean
  readonly acceptDowntime: boolean
}

export const errand: FaultType<GuardedCommand> = {
  counters: ['errands begun', 'errands given up'],
  strike: ({ machine, calmAt }, fault) => machine.errand?.run(fault, calmAt),
}
