/** Loads the node's state and identity, and builds the context that all daemon components share. */

import { asBootstrapped, ConfigError, isKairos, type NodeConfig, refuseWeakToken } from '../../config.ts'
import type { Crypto } from '../../core/base/crypto.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { deriveKeys, type Token } from '../../core/base/token.ts'
import type { NodeStart } from '../../core/events.ts'
import type { ShutdownRecord } from '../../core/shutdown/request.ts'
import type { Durable, FallbackBoot } from '../../core/state.ts'
import { type BugReporter, createBugReporter } from '../base/bugs.ts'
import type { Log, WriteLog } from '../base/log/log.ts'
import { pollEvery } from '../base/shared-timer.ts'
import { clusterCidrs } from '../distribution/cluster-cidrs.ts'
import {
  createLiveClusterInternalCheck,
  type IsClusterInternal,
} from '../net/p2p/addresses/cluster-internal.ts'
import { TokenHistory } from '../net/p2p/admission/token-history.ts'
import { NetworkHandle } from '../net/p2p/network-handle.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'
import { daemonSecrets } from '../observe/journal/daemon-secrets.ts'
import { StatusRedactor } from '../observe/journal/status-redactor.ts'
import type { Metrics } from '../observe/metrics/metrics.ts'
import { rememberStateDisks, waitForDisks } from '../observe/preflight/state-disks.ts'
import { detectFallbackBoot } from '../os/boots/fallback-boot.ts'
import { CoreHandle } from '../state/core-handle.ts'
import { createCrypto, type Identity } from '../state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../state/identity/identity.ts'
import { rejoinToken } from '../state/rejoin.ts'
import { readShutdown } from '../state/shutdown-file.ts'
import { STATE_FORMAT } from '../state/state-format.ts'
import { openStateStore, type StateStore } from '../state/store.ts'
import { closeWithTimeout, DAEMON_STOP_TIMEOUT_MS, type DaemonExit } from './exit.ts'
import type { Feature } from './feature.ts'

export interface DaemonOptions {
  readonly config: NodeConfig
  readonly version: string
  readonly log: Log
  readonly metrics: Metrics
  readonly requestExit: (exit: DaemonExit) => void
}

export interface DaemonContext extends DaemonOptions {
  readonly report: { readonly log: WriteLog; readonly count: Metrics['count'] }
  readonly store: StateStore<Durable>
  /** The node's consensus state as loaded from disk. Null on a new machine, or if the state file is unreadable. */
  readonly durable: Durable | null
  /** The problem to report if the state file is unreadable, and null otherwise. */
  readonly damaged: NodeStart['damaged']
  /** The record of the last `muster shutdown`, as read when the daemon started. */
  readonly shutdown: ShutdownRecord | null
  /** Set if the machine has booted a fallback system, such as the recovery image, instead of its regular OS. */
  readonly fallbackBoot: FallbackBoot | null
  readonly identity: Identity
  readonly crypto: Crypto
  /** The configured and the rotated network token, and old keys for members that missed a rotation. */
  readonly token: TokenHistory
  /** The network token as written in the configuration files. It is outdated if the cluster has rotated its token. */
  readonly configuredToken: Token
  readonly redactor: StatusRedactor
  readonly bugs: BugReporter
  /** A handle for the core state machine, which components can hold before it has started. */
  readonly core: CoreHandle
  readonly network: NetworkHandle
  /** Whether an IP address is in one of the cluster's own ranges. */
  readonly isClusterInternal: IsClusterInternal
  /** The cluster settings at startup: from the stored plan, or from the configuration on a new machine. */
  readonly cluster: ClusterSettings
  /** The peer RPC client. `ask` is null until `startPeerCalls` has run. */
  readonly peerClient: { ask: QueryPeer | null }
  /** The running features. The list is empty until the core state machine has started. */
  readonly features: Feature[]
  /** Functions that return each component's current problems, for the status. */
  readonly problemSources: (() => readonly HostProblem[])[]
  /** The cleanup steps of all started components. They run in reverse order when the daemon stops. */
  readonly cleanup: AsyncDisposableStack
  /** Whether the mesh and the datastore keep running after the daemon exits. */
  readonly keepServices: { isOn: boolean }
}

const STATE_CHECK_INTERVAL_MS = 1_000

const withToken = (config: NodeConfig, token: Token): NodeConfig => ({
  ...config,
  token,
  settings: { ...config.settings, pin: token.pin, networkId: deriveKeys(token).networkId },
})

export async function openDaemonContext(options: DaemonOptions): Promise<DaemonContext> {
  const { log, metrics } = options
  const { stateDirectory } = options.config
  const cleanup = new AsyncDisposableStack()

  try {
    await waitForDisks(options.config, log.write)
    const store = await openStateStore(stateDirectory, STATE_FORMAT)
    cleanup.defer(() => store.close())
    // Restart to load the state that has appeared. An empty directory is no reason, as it would start a new node.
    cleanup.defer(
      pollEvery(STATE_CHECK_INTERVAL_MS, () => {
        if (store.holdsOtherState()) options.requestExit('state-replaced')
      }),
    )

    const isMountedByInitrd = isKairos('/') && stateDirectory.startsWith('/usr/local/')
    if (!isMountedByInitrd) await rememberStateDisks(options.config, log.write)

    const loaded = store.load()
    const durable = loaded.kind === 'state' ? loaded.value : null
    const tokenForRejoin = await rejoinToken(options.config.token, {
      root: '/',
      stateDirectory,
      isNew: loaded.kind !== 'damaged' && durable === null,
    })
    const config =
      tokenForRejoin === null
        ? asBootstrapped(options.config, durable?.genesis?.genesis.networkId ?? null)
        : withToken(options.config, tokenForRejoin)
    // A machine has a genesis record once it belongs to a cluster. `certified` is its latest committed plan.
    const isNew = (durable?.genesis ?? null) === null
    if (isNew && config.newMachineErrors.length > 0) throw new ConfigError(config.newMachineErrors)
    // A machine with a corrupt state file forms no cluster, and must start to report that file.
    if (isNew && loaded.kind !== 'damaged') refuseWeakToken(config)

    const identity = await loadOrCreateIdentity(store)
    const cluster = durable?.certified?.plan.settings ?? config.settings.cluster
    const core = new CoreHandle(cluster)
    const token = new TokenHistory(config.token, config.settings.networkId, stateDirectory)
    const network = new NetworkHandle()
    network.onOpen((openedNetwork) => token.join(openedNetwork))
    const redactor = new StatusRedactor(daemonSecrets(identity, [config.token], config))

    return {
      ...options,
      config,
      configuredToken: options.config.token,
      report: { log: log.write, count: (name, labels) => metrics.count(name, labels) },
      store,
      durable,
      damaged: loaded.kind === 'damaged' ? { message: loaded.message, hint: loaded.hint } : null,
      shutdown: readShutdown(stateDirectory),
      fallbackBoot: detectFallbackBoot('/'),
      identity,
      crypto: createCrypto(identity),
      token,
      redactor,
      bugs: createBugReporter(log.write, (text) => redactor.text(text)),
      core,
      network,
      isClusterInternal: createLiveClusterInternalCheck(
        () => core.committedSettings() ?? { index: -1, settings: cluster },
        clusterCidrs,
      ),
      cluster,
      peerClient: { ask: null },
      features: [],
      problemSources: [],
      cleanup,
      keepServices: { isOn: true },
    }
  } catch (error) {
    await closeWithTimeout(DAEMON_STOP_TIMEOUT_MS, log, () => cleanup.disposeAsync())
    throw error
  }
}
