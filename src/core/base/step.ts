/** Defines the context for handling one event in the core, with helpers that update state and emit effects. */

import type { Effect } from '../events.ts'
import type { Message } from '../protocol.ts'
import type { Durable, NodeState } from '../state.ts'
import { statement } from './codec.ts'
import type { Crypto } from './crypto.ts'
import { type Millis, millis, type NodeId } from './ids.ts'

export interface Step {
  readonly now: Millis
  readonly crypto: Crypto
  readonly state: NodeState
  readonly effects: Effect[]
  /**
   * True if more input events are waiting to be processed. Timeouts should not fire then, because a reply that seems to
   * be missing may be among those events.
   */
  readonly isBehind?: boolean
  /** Whether the durable state has changed during this step and must be written to disk. */
  dirty: boolean
}

/**
 * Updates the durable state, which is written to disk before any resulting message is sent (rule 2 of
 * docs/protocol.md).
 */
export function persist(step: Step, changes: Partial<Durable>): void {
  step.state.durable = { ...step.state.durable, ...changes }
  step.dirty = true
}

export function send(step: Step, to: NodeId, message: Message): void {
  if (to !== step.state.id) step.effects.push({ kind: 'send', to, message })
}

export function sendAll(step: Step, to: Iterable<NodeId>, message: Message): void {
  for (const id of to) send(step, id, message)
}

type LogFields = Readonly<Record<string, string | number | boolean | null>>

/** Emits a log entry. `event` must be a stable name, because entries are also counted by it. */
export function log(
  step: Step,
  level: 'debug' | 'info' | 'warn',
  event: string,
  fields: LogFields = {},
): void {
  step.effects.push({ kind: 'log', level, event, fields })
}

/** Logs that a peer's message was rejected as invalid. The peer is not penalised. */
export function logRejectedMessage(step: Step, from: NodeId, messageKind: string, reason: string): void {
  step.effects.push({
    kind: 'log',
    level: 'warn',
    event: 'message.refused',
    fields: { from, what: messageKind, why: reason },
  })
}

/** Returns a pseudo-random integer below `bound` (xorshift32), for timer jitter. */
export function jitter(state: NodeState, bound: number): number {
  let x = state.jitter

  x ^= x << 13
  x ^= x >>> 17
  x ^= x << 5

  state.jitter = x >>> 0
  return state.jitter % Math.max(1, Math.floor(bound))
}

/** Derives a new 32-byte secret from the entropy supplied at startup and a counter. */
export function deriveSecret(step: Step, label: string): Uint8Array {
  const { state } = step
  state.derivedSecretCount += 1

  const hex = step.crypto.hash(statement('draw', state.entropy, state.derivedSecretCount, label))
  return Uint8Array.from({ length: 32 }, (_, i) => Number.parseInt(hex.slice(2 * i, 2 * i + 2), 16))
}

/** Returns the time `ms` milliseconds after the current step. */
export const deadlineAfter = (step: Step, ms: number): Millis => millis(step.now + ms)

/** Returns Unix time in milliseconds, for display. Never compare it with another machine's clock. */
export const wallNow = ({ now, state }: Step): number => Math.max(0, Math.round(now + state.wallOffsetMs))

/** A time at which the core must run again. `why` names the timer, for debugging. */
export interface Deadline {
  readonly at: Millis
  readonly why: string
}

export const NEVER: Millis = millis(Number.MAX_SAFE_INTEGER)

export type StateAt = Pick<Step, 'state' | 'now'>
