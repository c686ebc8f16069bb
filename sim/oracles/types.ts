/** Declares what the rest of the simulator, and the other oracles, can ask an oracle. */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Effect, Event } from '../../src/core/events.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import type { CommittedPlan, DisruptionLock, Plan } from '../../src/core/plan/plan.ts'
import type { SealedChange } from '../../src/core/plan/sealed-settings.ts'
import type { FailoverSpec, ManifestsSpec } from '../../src/core/plan/specs.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { ShutdownRecord } from '../../src/core/shutdown/request.ts'
import type { Durable } from '../../src/core/state.ts'
import type { Machine } from '../machine/machine.ts'
import type { LogPosition, Oracle, Violate } from './watch.ts'

export interface Oracles extends Required<Omit<Oracle, 'persisted'>> {
  persisted(id: NodeId, durable: Durable): void
  copied(id: NodeId, how: 'restored' | 'cloned', durable: Durable | null): void
  readonly violate: Violate
  readonly copies: Copies
  readonly bounds: BoundsOracle
  readonly byzantineIds: ReadonlySet<NodeId>
  readonly plans: PlanOracle
  readonly commands: CommandLog
  readonly replication: ReplicationOracle
  /** Called after a machine has run a batch of steps and all of their effects. */
  settled(machine: Machine): void
  watch(): void
  readonly bootstrap: BootstrapOracle
  readonly generations: GenerationOracle
  readonly levels: LevelOracle
  readonly initialLevel: InitialLevelOracle
  readonly addresses: AddressOracle
  readonly manifests: ManifestOracle
  readonly shutdowns: ShutdownOracle
  readonly failover: FailoverOracle
}

export interface BoundsOracle {
  sent(machine: Machine): void
  recordTraffic(machine: Machine, bytes: number): void
  /** Checks the size of the disks. This is expensive, because it encodes their state. */
  checkDiskSizes(): void
}

export interface PlanOracle extends Oracle {
  /** Returns all datastores that a plan has ever recorded as initialised. */
  done(): ReadonlySet<string>
  highestIndex(): number
  wereServers(): ReadonlySet<NodeId>
  /** Counts how often a machine has become a member again after it had left. */
  returns(): number
  newest(): CommittedPlan | null
  /** Returns the term of the plan on which this cluster generation builds. */
  beganInTerm(era: string): number | null
  ownerOf(era: string, address: string): NodeId | undefined
  hadMember(era: string, id: NodeId, from: number, to: number): boolean
}

export interface FailoverOracle {
  sent(machine: Machine, to: NodeId, message: Message): void
  /** Called when the network delivers a message, which a stalled daemon reads only later. */
  received(machine: Machine, from: NodeId): void
  /** Called when the daemon has read an event, before its effects run. */
  stepped(machine: Machine, event: Event, effects: readonly Effect[]): void
  /** Called at the end of a probe in which `machine` did not reach the kubelet of `id`. */
  missed(machine: Machine, id: NodeId, startedAt: number): void
  ordered(machine: Machine, order: FailoverSpec): void
}

export interface ManifestOracle {
  persisted(id: NodeId, durable: Durable): void
  /** Called when the daemon has read an event, before its effects run. */
  stepped(machine: Machine, event: Event, effects: readonly Effect[]): void
  ordered(machine: Machine, order: ManifestsSpec): void
}

export interface AddressOracle {
  taken(machine: Machine, address: string): void
  missing(): string | null
}

export interface BootstrapOracle extends Oracle {
  geneses(): number
  exemption(): string | null
}

export interface ShutdownOracle {
  /** Records a shutdown order, and returns its ID. */
  requested(machine: Machine, timeoutMs: number): string
  taken(machine: Machine, from: NodeId, ids: readonly string[]): void
  /** The network lost a call to this member. */
  unreachable(id: NodeId): void
  persisted(machine: Machine, record: ShutdownRecord | null): void
  /** Called when the machine asks its OS to power off. */
  poweredOff(machine: Machine, ids: readonly string[]): void
  logged(machine: Machine, event: string): void
}

export interface GenerationOracle extends Oracle {
  /** Records a recovery confirmation on a node. `on` is null if an operator key signed it. */
  agreed(era: string, on: NodeId | null): void
  originOf(era: string): { readonly before: string; readonly index: number; readonly base: string } | null
  count(): number
  hasCompetingGenerations(): boolean
}

export interface ReplicationOracle extends Oracle {
  settled(machine: Machine): void
  /** Returns the nodes that have persisted their signature on this entry. */
  signersOf(position: LogPosition, plan: string): ReadonlySet<NodeId>
  /** Whether the node has led this term, or has enough persisted votes to do so. */
  isElected(era: string, inTerm: number, id: string, voters: readonly NodeId[]): boolean
  hadLeader(era: string, inTerm: number, voters: readonly NodeId[]): boolean
  newest(era: string): { readonly term: number; readonly leader: NodeId } | null
}

export interface Copies {
  /** Reports a violation, unless a copied disk exempts it. */
  readonly violate: Violate
  /** Registers a copied disk. `before` is the state that the copy replaced, or null for a clone. */
  copied(id: NodeId, how: 'restored' | 'cloned', durable: Durable | null, before: Durable | null): void
  has(id: NodeId): boolean
  /** Whether two machines have this key, and so have independent disks. */
  isCloned(id: NodeId): boolean
  sent(machine: Machine, to: NodeId, message: Message): void
  persisted(id: NodeId, durable: Durable): void
  /** Counts the copies made before the genesis. Each can make one additional promise (rule 1). */
  surplus(promisers: ReadonlySet<NodeId>): number
  exemption(): string | null
}

export interface LevelOracle extends Oracle {
  started(machine: Machine): void
  reads(machine: Machine, message: Message): boolean
}

export interface InitialLevelOracle extends Oracle {
  /** Describes what the cluster still lacks, or returns null. */
  missing(): string | null
}

type How = 'unsigned' | 'signed'

export type RemovalLock = Extract<DisruptionLock, { kind: 'remove' }>

export interface CommandLog extends Oracle {
  readonly approved: Set<NodeId>
  readonly approvedAsServers: Set<NodeId>
  /** The servers whose Node was deleted. Their daemons may request the disruption lock themselves. */
  readonly deletedNodes: Set<NodeId>
  /** The attacker's unsigned commands. They become valid if their machine is promoted before they arrive. */
  readonly attempts: { readonly from: NodeId; readonly verb: Command['verb']; allow(): void }[]
  /** The operator's changes of the bucket and the webhook. */
  readonly sealedChanges: readonly SealedChange[]
  counts(name: string): void
  /** Called when a server's removal starts, either automatically or by a command. */
  removalBegan(before: Plan, lock: RemovalLock, by: NodeId): void
  /** Records an operator's command, which may be carried out once. */
  recordCommand(command: Command, how: How): void
  /** Whether an operator has agreed to lose the writes since a snapshot. */
  readonly isSnapshotWanted: boolean
  checkHistory(history: Plan['history'], planBefore: (index: number) => Plan | undefined): void
  received(machine: Machine, from: NodeId): void
}
