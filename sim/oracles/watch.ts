/** What an oracle sees: everything that reaches a disk or leaves a machine, in order, and nothing else. */

import type { NodeId } from '../../src/core/base/ids.ts'
import type { Effect, LogFields } from '../../src/core/events.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable } from '../../src/core/state.ts'
import type { Datastore } from '../machine/datastore.ts'
import type { K3sOrder } from '../machine/k3s.ts'
import type { Machine } from '../machine/machine.ts'

export type ObservedOrder = Extract<Effect, { kind: 'mesh' | 'distribution' }>

/** No oracle may ask the core whether the core is right. */
export interface Oracle {
  /** `durable` is on the disk for good now. */
  persisted?(id: NodeId, durable: Durable, before: Durable | null): void
  /** The message may speak only of what `machine.disk` has now. */
  sent?(machine: Machine, to: NodeId, message: Message): void
  ordered?(machine: Machine, order: ObservedOrder): void
  /** Oracles look only for events that should never be. */
  logged?(machine: Machine, event: string, fields: LogFields): void
  datastoreJoined?(machine: Machine, datastore: Datastore): void
  datastoreServed?(machine: Machine, datastore: Datastore): void
  datastoreLeft?(machine: Machine, target: NodeId): void
  /** `wasRunning`: k3s is stopped for the change. */
  k3sChanged?(
    machine: Machine,
    order: K3sOrder,
    before: { readonly revision: number | null; readonly version: string },
    wasRunning: boolean,
  ): void
  snapshotTaken?(machine: Machine, name: string): void
  /** Null: the machine gives up an image that an earlier turn left. */
  rebooted?(machine: Machine, attempt: number | null): void
  /** An image boots that was armed for this attempt. `awakeMs`: before the machine went off. */
  tried?(machine: Machine, attempt: number, awakeMs: number): void
  /** A command begins that may take the machine down. */
  errandBegan?(machine: Machine, attempt: number): void
}

/** @param rule number of the rule in docs/protocol.md */
export type Violate = (rule: number, message: string) => void

export interface LogPosition {
  readonly term: number
  readonly index: number
}
export const isBefore = (a: LogPosition, b: LogPosition): boolean =>
  a.term < b.term || (a.term === b.term && a.index < b.index)
