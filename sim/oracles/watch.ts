/** The oracle interface. An oracle observes all disk writes and outgoing messages in order, and nothing else. */

import type { NodeId } from '../../src/core/base/ids.ts'
import type { Effect, LogFields } from '../../src/core/events.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable } from '../../src/core/state.ts'
import type { Datastore, K3sOrder, Machine } from '../machine/machine.ts'

export type ObservedOrder = Extract<Effect, { kind: 'mesh' | 'distribution' }>

/** An invariant checker, which must not rely on the core's own logic. */
export interface Oracle {
  /** Called once `durable` has been persisted. */
  persisted?(id: NodeId, durable: Durable, before: Durable | null): void
  /** Called for each sent message, which may assert only what is already on `machine.disk`. */
  sent?(machine: Machine, to: NodeId, message: Message): void
  ordered?(machine: Machine, order: ObservedOrder): void
  /** Called for each log event. Oracles use this only to detect events that must never occur. */
  logged?(machine: Machine, event: string, fields: LogFields): void
  datastoreJoined?(machine: Machine, datastore: Datastore): void
  datastoreServed?(machine: Machine, datastore: Datastore): void
  datastoreLeft?(machine: Machine, target: NodeId): void
  /** Called when k3s gets new settings. `wasRunning` means that k3s was stopped for the change. */
  k3sChanged?(
    machine: Machine,
    order: K3sOrder,
    before: { readonly revision: number | null; readonly version: string },
    wasRunning: boolean,
  ): void
  snapshotTaken?(machine: Machine, name: string): void
  /** Called on a reboot. `attempt` is null if the machine falls back from an earlier rollout step's image. */
  rebooted?(machine: Machine, attempt: number | null): void
  /** Called when an armed image boots. `awakeMs` is how long the machine had been running before. */
  trialBooted?(machine: Machine, attempt: number, awakeMs: number): void
  /** Called when a guarded command starts. */
  commandStarted?(machine: Machine, attempt: number): void
}

/** Reports a violation of the rule with this number in docs/protocol.md. */
export type Violate = (rule: number, message: string) => void

export interface LogPosition {
  readonly term: number
  readonly index: number
}
export const isBefore = (a: LogPosition, b: LogPosition): boolean =>
  a.term < b.term || (a.term === b.term && a.index < b.index)
