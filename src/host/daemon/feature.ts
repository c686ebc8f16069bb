/** The interface between the daemon and its features. features/daemon.ts lists the features. */

import type { NodeConfig } from '../../config.ts'
import type { Crypto } from '../../core/base/crypto.ts'
import type { NodeId } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { Token } from '../../core/base/token.ts'
import type { Disruption, Veto } from '../../core/membership/vetoes.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import type { ShutdownRecord } from '../../core/shutdown/request.ts'
import type { FallbackBoot } from '../../core/state.ts'
import type { StandbyStatus } from '../../core/status/apps/standbys.ts'
import type { VolumeAge } from '../../core/status/apps/volumes.ts'
import type { ClusterEvent } from '../../core/status/cluster-events.ts'
import { type FeatureHistoryEntry, withFeatureEntries } from '../../core/status/feature-history.ts'
import type { OnBug } from '../../core/status/guard.ts'
import type { ClusterMember } from '../../core/status/report.ts'
import type { HistoryEntry } from '../../core/status/status.ts'
import type { DaemonView } from '../api/handlers.ts'
import type { KeyCredentials } from '../api/remote/certificate.ts'
import type { BoundRoute } from '../api/routing.ts'
import type { Clock } from '../base/clock.ts'
import type { WriteLog } from '../base/log/log.ts'
import type { DataOwner } from '../departure/data-saver.ts'
import type { LocalControlPlane } from '../distribution/control-plane.ts'
import type { ReadReplicatedVolumes } from '../distribution/kubernetes/replicated-volumes.ts'
import type { RestoreCorrection } from '../distribution/kubernetes/restore/isolated-start.ts'
import type { Distribution } from '../distribution/reconciler/reconciler.ts'
import type { Content } from '../downloads/content.ts'
import type { OriginOptions } from '../downloads/origin.ts'
import type { Mesh } from '../net/mesh/mesh.ts'
import type { IsClusterInternal } from '../net/p2p/addresses/cluster-internal.ts'
import type { TokenHistory } from '../net/p2p/admission/token-history.ts'
import type { Network } from '../net/p2p/types.ts'
import type { PeerCallHandler } from '../net/rpc/call.ts'
import type { PeerClient } from '../net/rpc/peers.ts'
import type { Metrics } from '../observe/metrics/metrics.ts'
import type { FeatureGauge } from '../observe/metrics/state-metrics.ts'
import type { OfferOptions } from '../os/sources/image-offer.ts'
import type { CommandIssuer, CoreDriver } from '../state/core-driver.ts'

/** The services that a feature receives. Features start after the core state machine and before the libp2p network. */
export interface FeatureContext extends LocalControlPlane, PeerClient {
  readonly token: TokenHistory
  /** The network token as written in the configuration files. It is outdated if the cluster has rotated its token. */
  readonly configuredToken: Token
  /** Set if the machine has booted a fallback system, such as the recovery image, instead of its regular OS. */
  readonly fallbackBoot: FallbackBoot | null
  /** The record of the last `muster shutdown`, as read when the daemon started. */
  readonly shutdown: ShutdownRecord | null
  readonly config: NodeConfig
  readonly self: NodeId
  readonly crypto: Pick<Crypto, 'seal' | 'open'>
  /** True if this machine belonged to no cluster when the daemon started. */
  readonly isNew: boolean
  readonly driver: CoreDriver
  readonly datastore: Distribution
  readonly content: Content
  readonly mesh: Mesh
  readonly isClusterInternal: IsClusterInternal
  /** The daemon's API handlers, for features such as the dashboard that provide another front end. */
  readonly view: DaemonView
  readonly clock: Clock
  readonly log: WriteLog
  readonly count: Metrics['count']
  readonly onBug: OnBug
  /** The trusted CA file and HTTP proxy settings for requests to servers outside the cluster, such as downloads. */
  readonly origin: OriginOptions
  /** Returns the cluster settings from the plan, or from the local configuration if this machine has no plan yet. */
  settings(): ClusterSettings
  /** Returns the cluster's members, including this machine. The list is empty until this machine has a plan. */
  members(): readonly ClusterMember[]
  /** Returns this machine's TLS private key and self-signed certificate for the remote API. */
  credentials(): Promise<KeyCredentials>
  withoutSecrets(text: string): string
}

type RolloutKind = 'settings' | 'image' | 'command'

/** A running feature. The daemon stops features in reverse order, before it stops its own components. */
export interface Feature extends FeatureHooks, DataOwner {
  stop?(): unknown
  problems?(): readonly HostProblem[]
  readonly routes?: readonly BoundRoute[]
  readonly peerCalls?: readonly PeerCallHandler[]
  /** Gives the feature raw libp2p streams, for file transfers. For ordinary RPCs, use `peerCalls` instead. */
  join?(network: Network): Promise<void>
  metrics?(): readonly FeatureGauge[]
  /**
   * Returns why a machine must not leave the cluster or reboot now, or null if it may. For a reboot, this hook is
   * called only on the machine that would reboot.
   */
  veto?(disruption: Disruption, signal: AbortSignal): Promise<Veto | null>
}

/** Optional hooks through which the daemon's own components call a feature. */
interface FeatureHooks {
  /** Middleware for commands that change the cluster. It passes a command on by calling `send`. */
  aroundCommand?(
    command: Command,
    issuer: CommandIssuer & { readonly allowUnchecked?: boolean | undefined },
    send: (command: Command) => Promise<CommandAnswer>,
  ): Promise<CommandAnswer>
  /** Returns warnings to show before the user confirms that these members leave. */
  departureWarnings?(leaving: readonly string[]): Promise<string[]>
  /** Called before this machine's rollout step, so that a feature can make a backup. A DatastoreError stops the step. */
  beforeRollout?(kind: RolloutKind): Promise<void>
  /** Called when a signal stops the daemon, while all components still run. See exit.ts for the time limit. */
  beforeStop?(): Promise<void>
  /** Called in a reset, after the features and Kubernetes have stopped and before the state is moved aside. */
  beforeReset?(): Promise<void>
  /** Called repeatedly on a cordoned machine, before its pods are evicted. Returns what the drain waits for, or null. */
  beforeDrain?(): Promise<string | null>
  /** Called on every machine before its pods restart on a restored datastore. An error delays the restart. */
  beforePodsRestart?(): Promise<void>
  /** Runs on the server that has restored or rebuilt the datastore, before any kubelet or controller can use it. */
  readonly restoreCorrection?: RestoreCorrection
  /** Throws a SlotError to reject an OS image before it is installed for an upgrade. */
  checkImage?(system: string): void
  /** Lists the k3s binaries in the offline installation bundles on this machine, newest first. */
  bundledK3s?(): readonly {
    readonly version: string
    readonly arch: string | null
    readonly sha256: string
  }[]
  readonly bundledSystem?: OfferOptions['findBundledImage']
  readonly replicatedVolumes?: ReadReplicatedVolumes
  newestBackup?(): { readonly at: number | null } | null
  volumeAges?(): Promise<readonly VolumeAge[]>
  /** Returns the state of the claims with the failover annotation. It works only on a server. */
  standbys?(): Promise<readonly StandbyStatus[]>
  /** Returns the secrets that the feature holds, which are redacted from logs and support archives. */
  secrets?(): readonly string[]
  recentEvents?(): readonly ClusterEvent[]
  /** Returns the entries that the feature adds to the cluster's history. */
  historyEntries?(): readonly FeatureHistoryEntry[]
}

export const clusterHistory = (driver: CoreDriver, features: readonly Feature[]): HistoryEntry[] =>
  withFeatureEntries(
    driver.history(),
    features.flatMap((feature) => feature.historyEntries?.() ?? []),
  )

export const createReplicatedVolumesReader =
  (features: readonly Feature[]): ReadReplicatedVolumes =>
  async (api) =>
    (await Promise.all(features.map((feature) => feature.replicatedVolumes?.(api) ?? []))).flat()

export async function prepareDrain(features: readonly Feature[]): Promise<string | null> {
  const waits = await Promise.all(features.map((feature) => feature.beforeDrain?.() ?? null))
  return waits.find((wait) => wait !== null) ?? null
}

export async function prepareRolloutStep(features: readonly Feature[], kind: RolloutKind): Promise<void> {
  for (const feature of features) await feature.beforeRollout?.(kind)
}
