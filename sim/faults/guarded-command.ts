/** An operator runs a guarded command on this machine. */
import type { FaultType } from './fault.ts'
import type { GuardedCommand } from './operator-requests.ts'

export const guardedCommand: FaultType<GuardedCommand> = {
  counters: ['guarded commands begun', 'guarded commands abandoned'],
  inject: ({ machine, calmAt }, fault) => machine.guardedCommand?.run(fault, calmAt),
}
