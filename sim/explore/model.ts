/** A model for the exhaustive search: which messages arrive, which deadlines pass, and what must hold. */

import type { NodeId } from '../../src/core/base/ids.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import type { Event } from '../../src/core/events.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable, NodeState } from '../../src/core/state.ts'

/** No clock moves. When a core may act later, a {@link Transition} says that the time has come. */
export const NOW = 1_000_000_000
export const FAR = 2_000_000_000
export const LONG_AGO = 0

/** The network may deliver it any number of times, in any order, or never. */
export interface SentMessage {
  readonly from: number
  readonly sender: NodeId
  readonly to: number
  readonly receiver: NodeId
  readonly message: Message
}

/** A fact on a disk or in a message. Two values for one key break the rule. */
export interface StatedValue {
  readonly rule: number
  readonly key: string
  readonly value: string
}

export interface Broken {
  readonly rule: number
  readonly message: string
}

/** A deadline passes: changes the times in the state, so that something is due. */
export interface Transition {
  readonly name: string
  /** Null where nothing can come due. */
  comes(state: NodeState): Event | null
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
  /** Messages of other kinds do not exist here. */
  readonly hears: ReadonlySet<Message['kind']>
  /** Without this function all hear each other. */
  readonly reaches?: (from: NodeId, to: NodeId) => boolean
  readonly moves: readonly Transition[]
  readonly disks: readonly (Durable | null)[]
  /** From an outsider, before the beginning. */
  readonly letters: readonly SentMessage[]
  /** What others may hear once a machine has a new certified plan. */
  shares(before: Durable, after: Durable): readonly Message[]
  settle(state: NodeState): void
  /**
   * The message can never again change its receiver, nor cause an answer that changes anything. It is
   * dropped, so that states that differ only in it are one.
   */
  isOver(letter: SentMessage, receiver: NodeState, sender: NodeState): boolean
  onDisk(id: NodeId, durable: Durable): readonly StatedValue[]
  said(letter: SentMessage): readonly StatedValue[]
  faultOfStep(
    before: Durable,
    after: Durable,
    id: NodeId,
    said: readonly { readonly receiver: NodeId; readonly message: Message }[],
  ): Broken | null
  /** Checks a machine that made a proof, or leads, against all disks. */
  faultOfProof(durable: Durable, id: NodeId, disks: ReadonlyMap<NodeId, Durable>): Broken | null
  /** Whether {@link Model.faultOfProof} should judge the step. */
  proves(before: Durable, after: Durable, said: readonly Message[]): boolean
}
