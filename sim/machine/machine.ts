/** Declares a simulated machine and its parts. It imports none of their implementations, which refer back to it. */

import type { Digest, Millis, NodeId } from '../../src/core/base/ids.ts'
import type { HostProblem } from '../../src/core/base/problem.ts'
import type { Settings } from '../../src/core/base/settings.ts'
import type { Effect, Event } from '../../src/core/events.ts'
import type { GuardedCommandSpec } from '../../src/core/plan/command-rollout.ts'
import type { OsRollout, OsSpec } from '../../src/core/plan/os.ts'
import type { AddressSpec, KubernetesSpec, ObservedDistributionState } from '../../src/core/plan/specs.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { ServingSpec } from '../../src/core/serving/types.ts'
import type { ShutdownHold, ShutdownRequestMessage, Uptime } from '../../src/core/shutdown/request.ts'
import type { NodeState } from '../../src/core/state.ts'
import type { ShutdownReport } from '../../src/features/shutdown/core/stages.ts'
import type { Keys } from '../engine/crypto.ts'
import type { Core } from '../engine/releases.ts'
import type { GuardedCommandFault } from '../faults/operator-requests.ts'
import type { Disk, Trap } from './disk.ts'

export interface Machine extends Endpoint {
  readonly name: string
  readonly keys: Keys
  readonly disk: Disk
  /** Null while the daemon is down. */
  readonly state: NodeState | null
  readonly paused: boolean
  /** Whether the daemon cannot read events now, because it is frozen or waits for its disk. */
  readonly isStalled: boolean
  /** The time since which the machine has run without a freeze or a full disk. */
  readonly awakeSince: number
  readonly leftAt: number
  readonly mesh: MeshPart
  readonly datastore: DatastorePart
  readonly os: OsPart | null
  readonly guardedCommand: GuardedCommandPart | null
  readonly address: AddressPart
  readonly shutdown: ShutdownPart
  readonly settings: Settings
  readonly core: Core
  /** Installs another muster release, and restarts the daemon unless the machine is off. */
  install(core: Core): void
  /** Returns the machine's monotonic time. */
  clock(): Millis
  boot(): void
  crash(power: boolean): void
  trap(trap: Trap | null): void
  pause(): void
  resume(): void
  die(): void
  readonly isDead: boolean
  /** The machine's node IDs from before it was wiped, oldest first. */
  readonly formerIds: readonly NodeId[]
  expectAnswer(request: string, withinMs: number): void
  /** Gives the machine an empty disk and new keys. The machine must be off. */
  wipe(): void
  /** Like {@link wipe}, but keeps the datastore's data. */
  wipeMusterState(): void
  readonly lanAddress: string
  readonly endpoint: string
  move(): void
  /** The wall clock jumps, the monotonic one does not. */
  jump(byMs: number): void
  /** Copies the disk, for {@link restore}. */
  keep(): void
  /** Reverts to the saved disk copy, and returns whether there was one. The machine must be off. */
  restore(): boolean
  /** Clones another machine's disk, including its keys. The machine must be off. */
  cloneFrom(original: Machine, hasFingerprint: boolean): void
  handle(event: Event): void
}

export interface Endpoint {
  readonly index: number
  /** Returns null while the endpoint is off. */
  id(): NodeId | null
  connected(peer: NodeId): void
  disconnected(peer: NodeId): void
  receive(from: NodeId, message: Message): void
}

export interface Part {
  started(): void
  /** Called when the daemon stops. If `power` is set, the whole machine has stopped. */
  stopped(power: boolean): void
  wiped(): void
  hang(hangs: boolean): void
  /** Makes commands fail, which the component reports. */
  fail(fails: boolean): void
  /** Keeps the component working, but suppresses its reports. */
  mute(isMute: boolean): void
  muted(): boolean
  readonly reportedProblems: readonly HostProblem[]
}

export interface MeshPart extends Part {
  /** Removes the mesh interface, and prevents it from being re-created. */
  lose(isLost: boolean): void
  order(effect: Extract<Effect, { kind: 'mesh' }>): void
  address(): string | null
  isUp(): boolean
  isReportedUp(): boolean
  knows(machine: number): Known
}

/** What this machine knows about a peer. A peer with an outdated endpoint can still initiate the connection. */
export type Known = typeof UNKNOWN | typeof PEER | typeof FOUND

export const UNKNOWN = 0

export const PEER = 1

export const FOUND = 2

export type K3sOrder = KubernetesSpec

export interface K3sDisk {
  /** The revision of the settings that k3s was last started with. */
  revision: number | null
  version: string
  snapshot: string | null
  snapshots: ReadonlySet<string>
  prepared: ReadonlySet<number>
  /** Arguments that k3s compares when a server joins. */
  compared: string
  /** The node password, which is created with the disk. k3s binds a node name to this password. */
  readonly password: string
}

export type K3sCopy = K3sDisk

export interface Datastore {
  readonly id: string
  readonly genesis: Digest
  readonly epoch: number
  readonly madeBy: string
  /** Whether the datastore started empty, instead of from another datastore's data. */
  readonly isInitialised: boolean
  members: Member[]
  readonly restoredIn: number | null
}

export interface Member {
  /** The node ID when the member joined. The machine may have a new identity by now. */
  readonly id: NodeId
  readonly name: string
  readonly machine: Machine
  voter: boolean
  running: boolean
  startedAt: number
}

export interface Data {
  readonly genesis: Digest
  readonly epoch: number
  store: Datastore | null
  member: Member | null
}

export type DatastoreCopy = { readonly data: Data | null; readonly k3s: K3sCopy }

export interface DatastorePart extends Part {
  order(effect: Extract<Effect, { kind: 'distribution' }>): void
  factsAtStart(): ObservedDistributionState
  /** Whether this machine is a responsive voter of the datastore with this ID. */
  serves(id: string | null): boolean
  copy(): DatastoreCopy
  /** Replaces the data while the machine is off. Null deletes the data. */
  restore(copy: DatastoreCopy | null): void
  /** `servedAt` is when the member last responded as a voter. `muteUntil` is when the driver resumed its reports. */
  readonly servedAt: number
  readonly muteUntil: number
  /** Whether the API server or kubelet, and this machine's Node, are ready. */
  isReady(): boolean
  readonly k3s: Readonly<K3sDisk>
  readonly isBroken: boolean
  /** Whether the machine has settings with which k3s cannot start. */
  hasBadSettings(): boolean
  /** Whether the core's latest order is to stop the datastore. */
  isOrderedToStop(): boolean
  setBroken(isBroken: boolean): void
  setHung(isHung: boolean): void
  deleteNode(): void
  /** Whether etcd lists this machine as a voter although it has lost its data. */
  isStale(): boolean
  isRemoved(): boolean
  /** When a fault last deleted or replaced the data. */
  readonly lostAt: number
  readonly data: { readonly genesis: Digest; readonly epoch: number; readonly store: Datastore | null } | null
}

export interface OsPart {
  started(): void
  stopped(power: boolean): void
  wiped(): void
  order(order: OsSpec): void
  orderServing(order: ServingSpec | null): void
  readonly booted: string
  readonly kept: ReadonlySet<string>
  readonly isOnTrial: boolean
  /** The attempt that is being retried after a power cut during its trial boot. */
  readonly again: number | null
  readonly isUnhealthy: boolean
  readonly isCutOff: boolean
  /**
   * The machines that the running image cuts off for good. That needs an image which this machine confirmed as the only
   * server, when it could not notice the fault.
   */
  readonly stranded: readonly number[]
  /** How long after the end of the maintenance window the last reboot into a new image was requested. */
  readonly lateMs: number
  errorOf(os: OsRollout): string | null
}

export interface AddressPart {
  order(order: AddressSpec): void
  stopped(power: boolean): void
  held(): string | null
}

export interface ShutdownPart {
  /** Returns how long the machine stays off after a shutdown. */
  offMs(): number
  /** Called when the daemon starts. */
  start(): ShutdownHold
  stopped(power: boolean): void
  wiped(): void
  begin(timeoutMs: number): void
  hold(): ShutdownHold
  uptime(): Uptime
  answer(order: ShutdownRequestMessage | null, from: NodeId): ShutdownReport
}

export interface GuardedCommandRunnerPart {
  order(order: GuardedCommandSpec | null): void
  answered(effect: Extract<Effect, { kind: 'answer' }>): void
  stopped(power: boolean): void
  runs(process: string): boolean
  /** Whether the command ended while the daemon was stopped, and no order has made the daemon read its result. */
  isUnreported(attempt: number): boolean
}

export interface GuardedCommandPart {
  /** The kernel's boot ID, new with each boot. */
  bootId(): string
  started(): void
  stopped(power: boolean): void
  run(fault: GuardedCommandFault, calmAt: number): void
  answered(effect: Extract<Effect, { kind: 'answer' }>): void
  watch(process: string): void
  readonly isRunning: boolean
  readonly runner: GuardedCommandRunnerPart
  readonly boots: number
}
