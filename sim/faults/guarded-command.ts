/** An operator runs a guarded command on this machine. */
import type { FaultType } from './fault.ts'

export interface GuardedCommand {
  readonly kind: 'guarded-command'
  readonly how: 'reboots' | 'stops' | 'nothing'
  readonly ms: number
  readonly patienceMs: number
  /** Whether the daemon is notified when the operator stops waiting. */
  readonly says: boolean
  readonly acceptDowntime: boolean
}

export const guardedCommand: FaultType<GuardedCommand> = {
  counters: ['guarded commands begun', 'guarded commands abandoned'],
  inject: ({ machine, calmAt }, fault) => machine.guardedCommand?.run(fault, calmAt),
}
