/** Declares what the parts of a running simulation can see of each other. run-schedule.ts assembles them. */

import type { Digest, NodeId } from '../../src/core/base/ids.ts'
import type { LeaderRecord } from '../../src/core/consensus/leader-record.ts'
import type { Effect, Event } from '../../src/core/events.ts'
import type { RecoveryScan } from '../../src/core/generations/recovery-scan.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable } from '../../src/core/state.ts'
import type { Observation, WorkloadIndex } from '../../src/core/status/apps/workloads.ts'
import type { CommandFault } from '../faults/operator-requests.ts'
import type { Datastore, Endpoint, Machine } from '../machine/machine.ts'
import type { Oracles } from '../oracles/types.ts'
import type { Keys } from './crypto.ts'
import type { Random } from './random.ts'

export interface World {
  readonly seed: number
  readonly now: number
  readonly encoded: boolean
  readonly hasSlots: boolean
  readonly hasEarlierReleases: boolean
  readonly hasServingChecks: boolean
  readonly hasGuardedCommands: boolean
  readonly isRack: boolean
  /** Network and disks are always fast. */
  readonly isFast: boolean
  /** Messages are lost even in the fault-free phase, so some machine has always just missed a heartbeat. */
  readonly lossy: boolean
  /** The cluster is large and its network is permanently lossy, so some connection is always broken. */
  readonly neverQuiet: boolean
  /** The random stream for everything that does not belong to a machine or link. */
  readonly random: Random
  readonly machines: readonly Machine[]
  /** Returns the first machine with this ID. Clones share an ID. */
  machineOf(id: string): Machine | undefined
  /** Call this when a machine has died, or has a new ID or address. */
  moved(): void
  readonly moves: number
  /**
   * A counter of changes that affect mesh paths, and its value at the last partition and each machine's last change.
   */
  readonly meshes: { changes: number; cutAt: number; readonly changedAt: number[] }
  readonly network: Network
  readonly dht: Dht
  /** Null if the schedule has no apps. */
  readonly pods: Pods | null
  readonly operator: Operator
  readonly datastores: Datastore[]
  readonly counters: Counters
  readonly oracles: Oracles
  readonly trace: Trace | null
  at(time: number, run: () => void): void
  /** Adds a core's step to the run's digest. */
  stepped(machine: number, event: Event, effects: number): void
  woke(machine: number, why: string): void
  /** Records that the current check of rule 11 leaves out a machine or a task. */
  excuse(reason: string): void
}

export interface AppPlan {
  readonly name: string
  readonly replicas: number
  /** How long a replacement or a restarted pod takes to become ready. The first pods are ready at once. */
  readonly startMs: number
  /** The machines of the first pods. The default is random. */
  readonly on?: readonly number[]
  /** Whether the leader may evict a replica to spread the app. */
  readonly isRebalanced?: true
}

export interface SimulatedPod {
  readonly uid: string
  readonly app: AppPlan
  readonly createdAt: number
  readonly origin: 'deployment' | 'eviction' | 'failover'
  machine: Machine | null
  readyAt: number
  /** When the pod last had no machine, or a machine without power. */
  placelessAt: number
  /** Until when Kubernetes reports the pod as ready, although its machine has lost power. */
  seemsReadyUntil: number
}

export interface Pods {
  readonly all: readonly SimulatedPod[]
  readonly cordoned: Set<Machine>
  /** The servers whose API does not answer, although they appear healthy. */
  readonly stalled: Set<Machine>
  isReady(pod: SimulatedPod): boolean
  setPower(machine: Machine, isOn: boolean): void
  replace(pod: SimulatedPod, origin: SimulatedPod['origin']): void
  /** Applies one of muster's policies to what the API of these servers reports. */
  observe<T>(servers: readonly Machine[], policy: (index: WorkloadIndex) => T): Observation<T>
}

export interface Network {
  plug(endpoint: Endpoint): void
  joined(index: number): void
  /** Takes an endpoint offline. If `silent` is set, peers notice only after a timeout, as after a power cut. */
  left(index: number, silent: boolean): void
  send(from: number, to: NodeId, message: Message): void
  dial(from: number, to: NodeId): void
  breakLink(a: number, b: number, redialMs?: readonly number[]): void
  /** Creates a partition, and returns a function that heals it. With `isMeshSpared`, mesh packets still pass. */
  cut(from: readonly number[], to: readonly number[], oneWay: boolean, isMeshSpared?: boolean): () => void
  slow(index: number, byMs: number): void
  /** Null if all machines are at one site. */
  roundTripMs(a: number, b: number): number | null
  /** Whether mesh packets pass in both directions. */
  canExchangePackets(a: number, b: number): boolean
  connects(a: number, b: number, sinceMs?: number): boolean
  /** Returns the endpoints that this endpoint believes to be connected. */
  peersOf(index: number, sinceMs?: number): number[]
}

export interface Dht {
  publish(record: LeaderRecord): void
  lookup(machine: Machine, era: Digest): void
}

export interface Operator {
  readonly keys: Keys | null
  sendCommand(fault: CommandFault): void
  /** Requests a recovery proposal, and confirms it on this machine and then on the other survivors. */
  recover(machine: Machine, isSigned: boolean): void
  /**
   * Runs the recovery on one machine after another, until all live machines are in the same new generation. The operator
   * recovers again if that generation also loses its quorum.
   */
  recoverQuorum(isSigned: boolean): void
  /** Whether {@link recoverQuorum} was called. */
  readonly isRecovering: boolean
  /** Whether a recovery was requested on a machine that could not know of another one. */
  readonly hasRecoveredBlindly: boolean
  /** The time of the first request for a recovery, or minus infinity. */
  readonly surveyedFirstAt: number
  surveyed(machine: Machine, request: string, survey: RecoveryScan): void
  command(server: Machine, command: Command): void
  /** Requests the disruption lock for a guarded command, and returns whether the request could be sent. */
  requestLock(machine: Machine, acceptDowntime: boolean, request: string): boolean
}

export interface Trace {
  attach(world: World): void
  event(machine: Machine, event: Event): void
  /** Called after the effect has run, so the effects of a machine that crashes first are not traced. */
  effect(machine: Machine, effect: Effect): void
  disk(machine: Machine, durable: Durable): void
  machine(machine: Machine, text: string): void
  note(at: number, text: string): void
}

export interface Counters {
  add(name: string, count?: number): void
  logged(event: string): void
  /** Records that an oracle skipped a check of this rule, so that the run did not check the rule in full. */
  unchecked(rule: number | 'all'): void
  readonly counts: ReadonlyMap<string, number>
}
