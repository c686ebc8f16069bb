/** An operator runs a command that targets another machine. If it is unauthorized, an attacker runs it. */
import { type FaultType, withOther } from './fault.ts'
import type { OperatorCommand } from './operator-requests.ts'

export const command: FaultType<OperatorCommand> = {
  counters: ['commands accepted', 'commands refused'],
  inject: ({ world }, fault) => world.operator.sendCommand(fault),
  renumber: withOther,
}
