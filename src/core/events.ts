/**
 * Defines the interface between the pure core and the host layer (src/host), which does all I/O. The core receives
 * events from the host layer, and returns the effects that the host layer must perform.
 */

import type { Digest, Millis, NodeId } from './base/ids.ts'
import type { Claim } from './base/record.ts'
import type { Secret } from './base/secret.ts'
import type { Settings } from './base/settings.ts'
import type { LeaderRecord } from './consensus/leader-record.ts'
import type { ClusterGeneration } from './generations/generation.ts'
import type { RecoveryScan } from './generations/recovery-scan.ts'
import type { CommandStartRequest } from './guarded-commands/state.ts'
import type { HardwareIds } from './membership/hardware-ids.ts'
import type { SavedDowntime } from './membership/state.ts'
import type { ReachedMembers } from './os/state.ts'
import type { Basis } from './plan/basis.ts'
import type { GuardedCommandSpec } from './plan/command-rollout.ts'
import type { Command, CommandAnswer, IdempotencyKey, SignedCommand } from './plan/commands.ts'
import type { ObservedOsState, OsSpec } from './plan/os.ts'
import type {
  AddressSpec,
  DistributionSpec,
  FailoverSpec,
  ManifestsSpec,
  MeshSpec,
  ObservedAddressState,
  ObservedDistributionState,
  ObservedMeshState,
} from './plan/specs.ts'
import type { Message } from './protocol.ts'
import type { DegradedApps } from './rollouts/state.ts'
import type { ServingEvent, ServingSpec } from './serving/types.ts'
import type { ShutdownHold } from './shutdown/request.ts'
import type { Durable, FallbackBoot } from './state.ts'
import type { Observation } from './status/apps/workloads.ts'

export interface NodeStart {
  readonly id: NodeId
  readonly settings: Settings
  readonly claim: Claim
  readonly version: string
  /** This machine's CPU architecture, such as amd64. */
  readonly architecture?: string
  /** A hash of this machine's unique ID. */
  readonly fingerprint: Digest | null
  /** This machine's hardware IDs, such as serial numbers. They reveal whether its disk came from another machine. */
  readonly hardwareIds?: HardwareIds
  /** The hardware IDs of the machine that created the state, or null if they are unknown. */
  readonly storedHardwareIds?: HardwareIds | null
  /** How long other members had been unreachable when the daemon last ran. */
  readonly downtime?: SavedDowntime | null
  readonly reachedMembers?: ReachedMembers | null
  /** The kernel's boot ID, or null if it is unknown. */
  readonly boot: string | null
  readonly shutdown?: ShutdownHold
  /** The reason why the state directory does not survive a reboot, or null if it does. */
  readonly ephemeral: string | null
  /** Set if the machine booted its previous OS image or its recovery OS (a fallback boot). */
  readonly fallbackBoot?: FallbackBoot | null
  /** The problem to report if the state file was unreadable, and null otherwise. */
  readonly damaged: { readonly message: string; readonly hint: string } | null
  /** 32 random bytes, new at every start. */
  readonly entropy: Uint8Array
  readonly wallMs: number
  readonly durable: Durable | null
  readonly distribution: ObservedDistributionState
  /** The problem codes from preflight checks. They are passed at startup so that bootstrap need not wait. */
  readonly preflight?: readonly string[]
  /** Whether this daemon can check, before and after an upgrade, that the machine runs and exposes pods. */
  readonly hasServingChecks?: boolean
}

/**
 * An input to the core. The `errand.*` events concern guarded commands (`muster run`), and `attempt` is the ID of a
 * disruption lock.
 */
export type Event =
  | { readonly kind: 'timer' }
  | ServingEvent
  | { readonly kind: 'message'; readonly from: NodeId; readonly message: Message }
  /** A peer has connected. The handshake proved its ID and that it has the network token. */
  | { readonly kind: 'connected'; readonly peer: NodeId }
  | { readonly kind: 'disconnected'; readonly peer: NodeId }
  /** The machine's addresses or host name changed. DHCP and cloud-init may rename a running machine. */
  | {
      readonly kind: 'addresses'
      readonly addresses: readonly string[]
      readonly endpoints: readonly string[]
      readonly lanAddress: string | null
      readonly name?: string
    }
  /** The round-trip times to all distant connected peers. `ms` is null while a measurement is pending. */
  | {
      readonly kind: 'latencies'
      readonly peers: readonly { readonly id: NodeId; readonly ms: number | null }[]
    }
  | { readonly kind: 'mesh'; readonly observed: ObservedMeshState }
  | { readonly kind: 'distribution'; readonly observed: ObservedDistributionState }
  | { readonly kind: 'address'; readonly observed: ObservedAddressState }
  /** The daemon is stopping, so another server should take over the cluster's virtual IP. */
  | { readonly kind: 'address.leave' }
  /** This machine is being drained for its departure, or has returned to service (departure-drain.ts). */
  | { readonly kind: 'address.drain'; readonly isDraining: boolean }
  /** This machine's downloads have begun or ceased to advance. */
  | { readonly kind: 'downloads'; readonly isAdvancing: boolean }
  /** The result of probing kubelet ports. `unanswered` lists the nodes that did not respond in time. */
  | { readonly kind: 'probed'; readonly at: Millis; readonly unanswered: readonly NodeId[] }
  /** The result of an `ask-apps` effect, which lists the apps that lack replicas. */
  | { readonly kind: 'apps'; readonly at: Millis; readonly degraded: Observation<DegradedApps> }
  /** The state of the OS slots. `observed` is null if this machine has no A/B slots. */
  | { readonly kind: 'os'; readonly observed: ObservedOsState | null }
  /** The codes of the problems that the preflight checks found on this machine. */
  | { readonly kind: 'preflight'; readonly codes: readonly string[] }
  /** Leader records found in the DHT. Their signatures have not been verified yet. */
  | { readonly kind: 'leader-records'; readonly records: readonly LeaderRecord[] }
  | {
      readonly kind: 'command'
      /** A request ID, which the answer repeats. */
      readonly request: string
      readonly command: Command
      readonly who: string
      readonly why: string | null
      readonly operator: SignedCommand | null
      /** Ensures that the command runs only once, even if the client submits it again. */
      readonly once?: IdempotencyKey
      readonly basis?: Basis | undefined
      /** True if `why` already names the changed settings, so that the history need not list them. */
      readonly listsSettings?: boolean | undefined
    }
  /** A `muster run` command asks for permission to start. Its process stays paused until the request is answered. */
  | CommandStartRequest
  /** A `muster run` command is waiting for a node drain, and still needs the disruption lock numbered `attempt`. */
  | { readonly kind: 'errand.wanted'; readonly attempt: number }
  /** No `muster run` command on this machine needs the disruption lock numbered `attempt` any more. */
  | { readonly kind: 'errand.cancel'; readonly attempt: number }
  /** The result of a command in a rollout. `fault` is why it failed or cannot start, or null on success. */
  | { readonly kind: 'errand.verdict'; readonly attempt: number; readonly fault: string | null }
  /** A `muster run` command exited without a reboot. `code` is its exit code, or null if that is unknown. */
  | { readonly kind: 'errand.over'; readonly process: string; readonly code: number | null }
  /** `muster recover` asks which servers are left. `from` names the server whose datastore to keep. */
  | {
      readonly kind: 'survey'
      readonly request: string
      readonly from: string | null
      readonly who: string
      readonly why: string | null
    }
  /** The operator confirms the new cluster generation (`era`) that `muster recover` proposed on this node. */
  | {
      readonly kind: 'recover'
      readonly request: string
      /** The ID of the cluster generation. */
      readonly era: Digest
      readonly operator: ClusterGeneration['operator']
    }
  /** The phase of a cluster-wide shutdown has changed on this machine. */
  | { readonly kind: 'shutdown'; readonly hold: ShutdownHold }
  /** This machine is being reset, and asks to be removed from the cluster. */
  | { readonly kind: 'leave' }
  /** Another machine proved that it has this node's private key, which means that a disk was copied. */
  | { readonly kind: 'clone'; readonly address: string }
  /** The operator confirmed with `muster adopt` that this disk belongs to this machine. */
  | { readonly kind: 'adopt' }

export type LogFields = Readonly<Record<string, string | number | boolean | null>>

/**
 * An I/O action that the core requests. Effects run in order, and only after any state change is on disk. `spec` is
 * the desired state of a component.
 */
export type Effect =
  | { readonly kind: 'persist'; readonly durable: Durable }
  | { readonly kind: 'send'; readonly to: NodeId; readonly message: Message }
  | { readonly kind: 'dial'; readonly peer: NodeId; readonly addresses: readonly string[] }
  | { readonly kind: 'mesh'; readonly spec: MeshSpec }
  | { readonly kind: 'distribution'; readonly spec: DistributionSpec }
  | { readonly kind: 'manifests'; readonly spec: ManifestsSpec }
  | { readonly kind: 'address'; readonly spec: AddressSpec }
  | { readonly kind: 'failover'; readonly spec: FailoverSpec }
  | {
      readonly kind: 'probe'
      readonly at: Millis
      readonly machines: readonly { readonly id: NodeId; readonly address: string }[]
    }
  | { readonly kind: 'ask-apps'; readonly at: Millis }
  | { readonly kind: 'os'; readonly spec: OsSpec }
  | { readonly kind: 'serving'; readonly spec: ServingSpec | null }
  /** Saves this machine's hardware IDs in a separate file. */
  | { readonly kind: 'hardware-ids'; readonly hardwareIds: HardwareIds }
  /** Saves how long members have been unreachable, in a separate file. A failed write is harmless. */
  | { readonly kind: 'downtime'; readonly downtime: SavedDowntime }
  /**
   * Saves which members an only server reached before its reboot, in a separate file. After a failed write, all members
   * count as reached.
   */
  | { readonly kind: 'reached-members'; readonly reached: ReachedMembers }
  /** Asks the host layer to report when the process of a `muster run` command has exited. */
  | { readonly kind: 'errand'; readonly process: string }
  /** The command to run for `muster run --all`, or null once this machine's rollout step is over. */
  | { readonly kind: 'errand-order'; readonly spec: GuardedCommandSpec | null }
  | { readonly kind: 'publish'; readonly record: LeaderRecord }
  /** Searches the DHT for the leader of this cluster generation. */
  | { readonly kind: 'lookup'; readonly era: Digest }
  /** The answer to a command. Each command gets exactly one. */
  | ({ readonly kind: 'answer'; readonly request: string } & CommandAnswer)
  /** The answer to a `survey` event. */
  | { readonly kind: 'surveyed'; readonly request: string; readonly survey: RecoveryScan }
  /** Disconnects and blocks revoked peers. `peers` is always the complete list. */
  | { readonly kind: 'block-peers'; readonly peers: readonly NodeId[] }
  /**
   * Delivers the secret of the rotated network token. `secret` is null until this node has received it, and
   * `generation` counts the token rotations.
   */
  | {
      readonly kind: 'network-secret'
      readonly generation: number
      readonly genesis: Digest
      readonly secret: Secret<Uint8Array> | null
    }
  /** Reports an exception in status reporting (status/guard.ts). It is emitted each time the exception occurs. */
  | { readonly kind: 'bug'; readonly part: string; readonly error: unknown }
  | {
      readonly kind: 'log'
      readonly level: 'debug' | 'info' | 'warn'
      readonly event: string
      readonly fields: LogFields
    }
