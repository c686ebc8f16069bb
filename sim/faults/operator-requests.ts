/** Declares the faults that a simulated operator carries out. */
import type { Target } from './target.ts'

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

export interface GuardedCommand {
  readonly kind: 'guarded-command'
  readonly how: 'reboots' | 'stops' | 'nothing'
  readonly ms: number
  readonly patienceMs: number
  /** Whether the daemon is notified when the operator stops waiting. */
  readonly says: boolean
  readonly acceptDowntime: boolean
}

export type CommandFault = OperatorCommand & Target

export type GuardedCommandFault = GuardedCommand & Target
