/** A model for the exhaustive search: which messages arrive, which deadlines pass, and what must hold. */

import type { NodeId } from '../../src/core/base/ids.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import type { Event } from '../../src/core/events.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable, NodeState } from '../../src/core/state.ts'

/** The clock is fixed. A {@link Transition} represents the expiry of a timer. */
export const NOW = 1_000_000_000
export const FAR_FUTURE = 2_000_000_000
export const LONG_AGO = 0

/** A message that the network may deliver any number of times, in any order, or never. */
export interface SentMessage {
  readonly from: number
  readonly sender: NodeId
  readonly to: number
  readonly receiver: NodeId
  readonly message: Message
}

/** A key-value pair that a node stored or sent. Two different values for one key violate the rule. */
export interface StatedValue {
  readonly rule: number
  readonly key: string
  readonly value: string
}

export interface ModelViolation {
  readonly rule: number
  readonly message: string
}

/** A timer expiry, which changes the times in the state so that something becomes due. */
export interface Transition {
  readonly name: string
  /** Returns null if the timer cannot expire in this state. */
  nextEvent(state: NodeState): Event | null
}

export const TIMER: Event = { kind: 'timer' }

export interface ModelBounds {
  readonly terms: number
  readonly crashes: number
}

export interface Model {
  readonly name: string
  readonly machines: number
  readonly expect: number
  readonly cluster: ClusterSettings
  readonly bounds: ModelBounds
  /** The message kinds that the model delivers. All other kinds are dropped. */
  readonly deliveredKinds: ReadonlySet<Message['kind']>
  /** Whether a message can pass. By default, all machines reach each other. */
  readonly reaches?: (from: NodeId, to: NodeId) => boolean
  readonly moves: readonly Transition[]
  readonly disks: readonly (Durable | null)[]
  /** Messages from a node outside the model, which are in flight at the start. */
  readonly messages: readonly SentMessage[]
  /** Returns the messages that peers may receive once a machine has a new certified plan. */
  shares(before: Durable, after: Durable): readonly Message[]
  settle(state: NodeState): void
  /**
   * Whether the message, and any reply to it, can have no further effect. Such a message is dropped, which merges
   * states that differ only in it.
   */
  isOver(envelope: SentMessage, receiver: NodeState, sender: NodeState): boolean
  onDisk(id: NodeId, durable: Durable): readonly StatedValue[]
  statedValues(envelope: SentMessage): readonly StatedValue[]
  checkStep(
    before: Durable,
    after: Durable,
    id: NodeId,
    said: readonly { readonly receiver: NodeId; readonly message: Message }[],
  ): ModelViolation | null
  /** Checks a machine's new certificate or leadership against all disks. */
  checkProof(durable: Durable, id: NodeId, disks: ReadonlyMap<NodeId, Durable>): ModelViolation | null
  /** Whether the step produced a certificate or a leader that must be checked. */
  needsProof(before: Durable, after: Durable, said: readonly Message[]): boolean
}
