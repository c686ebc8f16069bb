/** The interface between core and host: events go in, effects come out. */

import type { Digest, Millis, NodeId } from './base/ids.ts'
import type { Claim } from './base/record.ts'
import type { Secret } from './base/secret.ts'
import type { Settings } from './base/settings.ts'
import type { LeaderRecord } from './consensus/leader-record.ts'
import type { FounderLevels } from './consensus/level.ts'
import type { ClusterGeneration } from './generations/generation.ts'
import type { RecoverySurvey } from './generations/survey.ts'
import type { HardwareIds } from './membership/hardware-ids.ts'
import type { KeptSilence } from './membership/silence.ts'
import type { GuardedCommandOrder } from './plan/command-rollout.ts'
import type { Command, CommandAnswer, IdempotencyKey, SignedCommand } from './plan/commands.ts'
import type {
  AddressFacts,
  AddressOrder,
  DistributionFacts,
  DistributionOrder,
  FailoverOrder,
  ManifestsOrder,
  MeshFacts,
  MeshOrder,
} from './plan/orders.ts'
import type { OsFacts, OsOrder } from './plan/os.ts'
import type { Message } from './protocol.ts'
import type { Lacking } from './rollouts/apps-wait.ts'
import type { ServingEvent, ServingOrder } from './serving/state.ts'
import type { ShutdownHold } from './shutdown/order.ts'
import type { Durable, StandIn } from './state.ts'

export interface NodeStart {
  readonly id: NodeId
  readonly settings: Settings
  readonly claim: Claim
  readonly version: string
  /** Hash of the machine's own ID. */
  readonly fingerprint: Digest | null
  /** Serial numbers and the like, which a copied disk does not bring along. */
  readonly signs?: HardwareIds
  /** Of the machine that the state was made on; null if unknown. */
  readonly knownSigns?: HardwareIds | null
  /** Of other members, when the last run ended. */
  readonly silence?: KeptSilence | null
  readonly founderLevels?: FounderLevels
  readonly boot: string | null
  readonly shutdown?: ShutdownHold
  /** Why the state directory does not survive a reboot. */
  readonly ephemeral: string | null
  readonly standIn?: StandIn | null
  /** What was done with an unreadable state; null if there was none. */
  readonly damaged: { readonly message: string; readonly hint: string } | null
  /** 32 random bytes, new at every start. */
  readonly entropy: Uint8Array
  readonly wallMs: number
  readonly durable: Durable | null
  readonly distribution: DistributionFacts
  /** From a check before the start, so that a founding may begin at once. */
  readonly preflight?: readonly string[]
  /** The host runs the serving checks that the effect `serving` orders. */
  readonly hasServingChecks?: boolean
}

export type Event =
  | { readonly kind: 'timer' }
  | ServingEvent
  | { readonly kind: 'message'; readonly from: NodeId; readonly message: Message }
  /** The peer holds the token, and has proven its ID. */
  | { readonly kind: 'connected'; readonly peer: NodeId }
  | { readonly kind: 'disconnected'; readonly peer: NodeId }
  /**
   * libp2p, WireGuard (`ip:port`), first LAN address, host name. DHCP and cloud-init may rename a running
   * machine.
   */
  | {
      readonly kind: 'addresses'
      readonly addresses: readonly string[]
      readonly endpoints: readonly string[]
      readonly lanAddress: string | null
      readonly name?: string
    }
  /** Round trips to all connected peers that are not near; null while being measured. */
  | {
      readonly kind: 'latencies'
      readonly peers: readonly { readonly id: NodeId; readonly ms: number | null }[]
    }
  | { readonly kind: 'mesh'; readonly facts: MeshFacts }
  | { readonly kind: 'distribution'; readonly facts: DistributionFacts }
  | { readonly kind: 'address'; readonly facts: AddressFacts }
  /** The daemon is about to end: another server should take the shared address. */
  | { readonly kind: 'address.leave' }
  /** Answers the effect `probe` after PROBE_MS: whose kubelet's port has neither accepted nor refused. */
  | { readonly kind: 'probed'; readonly at: Millis; readonly silent: readonly NodeId[] }
  /** Answers the effect `ask-apps`. */
  | ({ readonly kind: 'apps'; readonly at: Millis } & Lacking)
  /** Null: this machine has no A/B slots. */
  | { readonly kind: 'os'; readonly facts: OsFacts | null }
  /** What would keep a cluster from forming on this machine. */
  | { readonly kind: 'preflight'; readonly codes: readonly string[] }
  /** From the DHT, with unchecked signatures. */
  | { readonly kind: 'leader-records'; readonly records: readonly LeaderRecord[] }
  | {
      readonly kind: 'command'
      /** The answer repeats it. */
      readonly request: string
      readonly command: Command
      readonly who: string
      readonly why: string | null
      readonly operator: SignedCommand | null
      readonly once?: IdempotencyKey
    }
  /** The process is stopped until its answer: exactly one, in bounded time. */
  | {
      readonly kind: 'errand.begin'
      readonly request: string
      readonly attempt: number
      /** Stays the same after a restart of the daemon. */
      readonly process: string
      readonly reboots: boolean
    }
  /** The command that will begin under that act waits for a drain. */
  | { readonly kind: 'errand.wanted'; readonly attempt: number }
  /** Nothing here needs that act any more. */
  | { readonly kind: 'errand.cancel'; readonly attempt: number }
  /** `fault`: why the command that the plan ordered failed or cannot begin; null if it succeeded. */
  | { readonly kind: 'errand.verdict'; readonly attempt: number; readonly fault: string | null }
  /** The machine stays up. `code`: null if nobody saw it. */
  | { readonly kind: 'errand.over'; readonly process: string; readonly code: number | null }
  /** Before a new era: which servers are left? `from`: whose datastore to keep (recover.ts). */
  | {
      readonly kind: 'survey'
      readonly request: string
      readonly from: string | null
      readonly who: string
      readonly why: string | null
    }
  /** Confirms an era that a survey here proposed. */
  | {
      readonly kind: 'recover'
      readonly request: string
      readonly era: Digest
      readonly operator: ClusterGeneration['operator']
    }
  /** A shutdown of the cluster has begun, has failed here, or is over. */
  | { readonly kind: 'shutdown'; readonly hold: ShutdownHold }
  /** The cluster need not wait for this machine. */
  | { readonly kind: 'leave' }
  /** Another machine proved that it has this node's key: a copied disk. */
  | { readonly kind: 'clone'; readonly address: string }
  /** This disk belongs to this machine (`muster adopt`). */
  | { readonly kind: 'adopt' }

export type LogFields = Readonly<Record<string, string | number | boolean | null>>

/** Carried out in order: nothing may happen before `persist` succeeded. */
export type Effect =
  | { readonly kind: 'persist'; readonly durable: Durable }
  /** Written before `persist`, so that the levels are on disk whenever the genesis is. */
  | { readonly kind: 'founder-levels'; readonly levels: FounderLevels }
  | { readonly kind: 'send'; readonly to: NodeId; readonly message: Message }
  | { readonly kind: 'dial'; readonly peer: NodeId; readonly addresses: readonly string[] }
  | { readonly kind: 'mesh'; readonly order: MeshOrder }
  | { readonly kind: 'distribution'; readonly order: DistributionOrder }
  | { readonly kind: 'manifests'; readonly order: ManifestsOrder }
  | { readonly kind: 'address'; readonly order: AddressOrder }
  | { readonly kind: 'failover'; readonly order: FailoverOrder }
  | {
      readonly kind: 'probe'
      readonly at: Millis
      readonly machines: readonly { readonly id: NodeId; readonly address: string }[]
    }
  | { readonly kind: 'ask-apps'; readonly at: Millis }
  | { readonly kind: 'os'; readonly order: OsOrder }
  | { readonly kind: 'serving'; readonly order: ServingOrder | null }
  | { readonly kind: 'signs'; readonly signs: HardwareIds }
  /** Kept beside the state; a failed write does no harm. */
  | { readonly kind: 'silence'; readonly silence: KeptSilence }
  /** Report when this process is gone. */
  | { readonly kind: 'errand'; readonly process: string }
  /** Null once this machine's turn is over. */
  | { readonly kind: 'errand-order'; readonly order: GuardedCommandOrder | null }
  | { readonly kind: 'publish'; readonly record: LeaderRecord }
  | { readonly kind: 'lookup'; readonly era: Digest }
  /** Exactly one for each command. */
  | ({ readonly kind: 'answer'; readonly request: string } & CommandAnswer)
  | { readonly kind: 'surveyed'; readonly request: string; readonly survey: RecoverySurvey }
  /** Disconnect and refuse them. Always the whole list. */
  | { readonly kind: 'shun'; readonly peers: readonly NodeId[] }
  /**
   * `generation` counts rotations: with an older token only members may connect. `secret`: null while unknown
   * here.
   */
  | {
      readonly kind: 'network-secret'
      readonly generation: number
      readonly genesis: Digest
      readonly secret: Secret<Uint8Array> | null
    }
  /** An exception in what only describes (status/guard.ts). It is repeated as long as it happens. */
  | { readonly kind: 'bug'; readonly part: string; readonly error: unknown }
  | {
      readonly kind: 'log'
      readonly level: 'debug' | 'info' | 'warn'
      readonly event: string
      readonly fields: LogFields
    }
