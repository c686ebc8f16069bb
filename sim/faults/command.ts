/** An operator runs a command that targets another machine. If it is unauthorized, an attacker runs it. */
import { type FaultType, withOther } from './fault.ts'

export interface OperatorCommand {
  readonly kind: 'command'
  readonly other: number
  readonly verb: (typeof COMMAND_VERBS)[number]
  readonly as: 'agent' | 'server'
  readonly authorized: boolean
}

export const COMMAND_VERBS = [
  'approve',
  'revoke',
  'remove',
  'replace',
  'promote',
  'demote',
  'act-break',
  'config',
] as const

export const command: FaultType<OperatorCommand> = {
  counters: ['commands accepted', 'commands refused'],
  inject: ({ world }, fault) => world.operator.sendCommand(fault),
  renumber: withOther,
}
