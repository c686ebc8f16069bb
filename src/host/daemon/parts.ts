/** Starts the components that execute the core's decisions, such as the mesh, the datastore and the OS updater. */

import { join } from 'node:path'
import { aborted } from 'node:util'
import {
  buildOriginOptions,
  commitEmbeddedSettings,
  embeddedNetworkError,
  revertEmbeddedSettings,
  updateUnencryptedCopy,
  withFailurePolicy,
} from '../../config.ts'
import { levelOf } from '../../core/base/levels.ts'
import { withNoexecCause } from '../../core/status/known-causes.ts'
import { stackOf } from '../base/as-error.ts'
import { outboundVariables } from '../base/outbound/settings.ts'
import { clusterCidrs } from '../distribution/cluster-cidrs.ts'
import type { LocalControlPlane } from '../distribution/control-plane.ts'
import { startDistribution } from '../distribution/distribution.ts'
import { type Failover, startFailover } from '../distribution/failover/failover.ts'
import { shortenConntrackTimeout } from '../distribution/failover/unanswered-connections.ts'
import { requestBinaryFromServers } from '../distribution/kubernetes/binary/from-servers.ts'
import { k3sVersionQuerier } from '../distribution/kubernetes/binary/version-query.ts'
import { DEFAULT_DATA_DIRECTORY } from '../distribution/kubernetes/paths.ts'
import { chooseChartPolicy } from '../distribution/manifests/chart-policy.ts'
import { ManifestReconciler } from '../distribution/manifests/manifest-reconciler.ts'
import { startPodNames } from '../distribution/names/coredns.ts'
import { type MachineNames, startMachineNames } from '../distribution/names/machine-names.ts'
import type { NodeDrainer } from '../distribution/node-drainer.ts'
import type { Distribution } from '../distribution/reconciler/reconciler.ts'
import { type Content, startContent } from '../downloads/content.ts'
import { type Mesh, startMesh } from '../net/mesh/mesh.ts'
import {
  type ObservedAddressWatch,
  watchObservedAddress,
} from '../net/mesh/nat-traversal/observed-address.ts'
import { ipOf, parseAddress } from '../net/p2p/addresses/addresses.ts'
import { RemoteServerDetector } from '../net/p2p/addresses/other-sites.ts'
import type { ClusterCaller } from '../net/rpc/collect.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'
import { type SharedAddress, startSharedAddress } from '../net/shared-address/shared-address.ts'
import { distributionPaths } from '../observe/leftover-services.ts'
import { noexecProblems } from '../observe/preflight/storage.ts'
import { type GuardedCommandDrain, startGuardedCommandDrain } from '../os/guarded-commands/drain.ts'
import { guardedCommandDirectory } from '../os/guarded-commands/output.ts'
import { type GuardedCommandRunner, startGuardedCommandRunner } from '../os/guarded-commands/runner.ts'
import { type GuardedCommandWatch, startGuardedCommandWatch } from '../os/guarded-commands/watch.ts'
import { type OsUpdater, startOsUpdater } from '../os/os-updater.ts'
import { type RebooterWatch, watchRebooters } from '../os/rebooters/rebooters.ts'
import type { EmbeddedCloudConfig } from '../os/rollout-step/actions.ts'
import { startHealthChecks } from '../os/rollout-step/health-checks.ts'
import { systemShell } from '../os/shell.ts'
import { imagePeers } from '../os/sources/image-peers.ts'
import { queryDrainHolds } from '../serving/drain-holds.ts'
import { type Serving, startServing } from '../serving/serving.ts'
import type { CoreDriver } from '../state/core-driver.ts'
import type { DaemonContext } from './context.ts'
import { createReplicatedVolumesReader, prepareDrain, prepareRolloutStep } from './feature.ts'
import { requireRebootAllowed } from './vetoes.ts'

export interface MeshComponents {
  readonly mesh: Mesh
  readonly names: MachineNames
  readonly sharedAddress: SharedAddress
  readonly observedAddress: ObservedAddressWatch
}

export function startMeshComponents({
  config,
  identity,
  report,
  core,
  network,
  ...context
}: DaemonContext): MeshComponents {
  const { cleanup, keepServices, redactor, isClusterInternal } = context

  const mesh = startMesh({
    ...report,
    interfaceName: config.interfaceName,
    listenPort: config.meshPort,
    listenIps: config.listen.flatMap((text) => ipOf(parseAddress(text)) ?? []),
    privateKey: identity.wireguard.privateKey.reveal(),
    isClusterInternal,
    services: () => clusterCidrs(core.settings())['service-cidr'],
    podsBypassMesh: () => core.settings().distribution === 'k0s',
    onObservedState: (observed) => core.report({ kind: 'mesh', observed: redactor.observedState(observed) }),
  })
  cleanup.defer(() => mesh.stop(keepServices.isOn))

  const names = startMachineNames({ interfaceName: config.interfaceName, log: report.log })
  cleanup.defer(() => names.stop(keepServices.isOn))

  const sharedAddress = startSharedAddress({
    stateDirectory: config.stateDirectory,
    bundledTools: join(config.k3s.dataDirectory ?? DEFAULT_DATA_DIRECTORY.k3s, 'data/current/bin'),
    expectedAddress: context.cluster.address ?? null,
    log: report.log,
    onObservedState: (observed) => core.report({ kind: 'address', observed }),
  })
  cleanup.defer(() => sharedAddress.stop(keepServices.isOn))

  const observedAddress = watchObservedAddress(mesh, config.meshPort, core.report, report.log)
  cleanup.defer(observedAddress.stop)

  network.onOpen(async (openedNetwork) => {
    await mesh.join(openedNetwork, observedAddress.natOf)
    await observedAddress.join(openedNetwork)
  })

  context.problemSources.push(names.problems)
  return { mesh, names, sharedAddress, observedAddress }
}

export interface FileComponents {
  readonly content: Content
  readonly manifests: ManifestReconciler
}

export async function startFileComponents(context: DaemonContext): Promise<FileComponents> {
  const { config, report, core, network, cleanup } = context
  const content = await startContent({
    ...report,
    directory: join(config.stateDirectory, 'content'),
    bytesPerSecond: config.contentRate,
    origin: buildOriginOptions(config),
  })
  cleanup.defer(() => content.stop())
  network.onOpen((openedNetwork) => {
    const { members, isMember, mayHaveManifests } = core.driver
    return content.join({ ...openedNetwork, members, isMember, mayHaveManifests })
  })

  const manifests = new ManifestReconciler({
    content,
    log: report.log,
    expectedKind: context.cluster.distribution,
    dataDirectory: config.k3s.dataDirectory,
    chartPolicy: () => chooseChartPolicy(core.driver.status()),
    withFailurePolicy,
  })
  cleanup.defer(() => manifests.stop())
  context.problemSources.push(() => manifests.problems())

  // Add the locally configured manifests to the files that this machine serves, so that the servers can fetch them.
  for (const { name, text } of config.manifests) {
    await content.adoptText(name, text).catch((error: unknown) => {
      report.log('warn', 'manifest.not-stored', { name, message: stackOf(error) })
    })
  }
  return { content, manifests }
}

export function startDatastore(context: DaemonContext, { content }: FileComponents): Distribution {
  const { config, report, core, network, peerClient, redactor } = context
  const { kubernetes, ...paths } = distributionPaths(config)
  const remoteServers = new RemoteServerDetector()
  const cluster: ClusterCaller = { status: () => core.driver.status(), ask: askOnceStarted(peerClient) }

  const distribution = startDistribution({
    ...report,
    ...paths,
    expectedKind: context.cluster.distribution,
    etcd: config.etcd,
    onBug: context.bugs.report,
    kubernetes: {
      ...kubernetes,
      content,
      drainTimeoutMs: config.os.drainTimeoutMs,
      drainGuard: {
        prepare: () => prepareDrain(context.features),
        evictionHolds: (signal) => queryDrainHolds(cluster, signal),
        setStatusNote: (note) => core.report({ kind: 'serving.drain', note }),
      },
      refusesVolatileData: !config.settings.allowEphemeral,
      clusterName: config.settings.network,
      requestBinary: async (request, signal) =>
        peerClient.ask &&
        requestBinaryFromServers({ status: core.driver.status(), ask: peerClient.ask }, request, signal),
      outbound: buildOriginOptions(config).env,
      releases: {
        source: config.origin.k3s.reveal(),
        origin: buildOriginOptions(config),
        queryVersions: k3sVersionQuerier(cluster),
        bundledBinaries: () => context.features.flatMap((feature) => feature.bundledK3s?.() ?? []),
      },
      memberAddresses: () => core.driver.advertisedAddresses(context.identity.id),
      skewContext: () => core.driver.skewContext(),
      unreachableMachines: () =>
        core.driver.clusterMembers().flatMap(({ name, alive }) => (alive ? [] : name)),
      isAway: () =>
        network.current !== null && remoteServers.allServersRemote(network.current, core.driver.status()),
      beforePodsRestart: async () => {
        for (const feature of context.features) await feature.beforePodsRestart?.()
      },
      restoreCorrections: () => context.features.flatMap((feature) => feature.restoreCorrection ?? []),
      backUp: () => prepareRolloutStep(context.features, 'settings'),
    },
    onObservedState: (observed) => {
      const noexec = () => noexecProblems({ ...config, cluster: core.settings() })
      const problems = observed.problems.map((problem) => withNoexecCause(problem, noexec))
      core.report({ kind: 'distribution', observed: redactor.observedState({ ...observed, problems }) })
    },
  })
  context.cleanup.defer(() => distribution.stop(context.keepServices.isOn))
  return distribution
}

/** Returns accessors for the local Kubernetes control plane. They work only once muster's state machine has started. */
export const createControlPlane = (
  { core }: DaemonContext,
  distribution: Distribution,
): LocalControlPlane => ({
  distribution: () => {
    const planned = core.committedSettings()
    return planned && { kind: planned.settings.distribution, index: planned.index }
  },
  status: () => core.driver.status(),
  kubeconfig: () => distribution.kubeconfig('mesh'),
})

export function startFailoverComponent(context: DaemonContext, distribution: Distribution): Failover {
  const failover = startFailover({
    ...createControlPlane(context, distribution),
    replicatedVolumes: createReplicatedVolumesReader(context.features),
    log: context.report.log,
  })
  context.cleanup.defer(failover.stop)
  context.problemSources.push(failover.problems)
  return failover
}

/** Returns the directory for marker files that must disappear at reboot. It is next to the API socket. */
export const notesPathOf = ({ socketPath }: DaemonContext['config']): string =>
  socketPath.replace(/\.sock$/, '.notes')

/** Starts the serving checks, which verify that this machine can run pods and serve traffic. */
export function startServingComponent(context: DaemonContext, distribution: Distribution): Serving {
  const { config, core, peerClient, redactor } = context
  const serving = startServing({
    ...createControlPlane(context, distribution),
    stateDirectory: config.stateDirectory,
    dataDirectory: config.k3s.dataDirectory,
    settings: () => core.settings(),
    ask: askOnceStarted(peerClient),
    uncordon: () => distribution.drainer.uncordon(),
    withoutSecrets: (text) => redactor.text(text),
    report: core.report,
    log: context.report.log,
  })
  context.cleanup.defer(serving.stop)
  return serving
}

export interface SystemComponents {
  readonly serving: Serving
  /** The OS updater, which manages the A/B slots. It is a promise, so that slow OS detection does not delay startup. */
  readonly slots: Promise<OsUpdater>
  readonly rebooters: RebooterWatch
  readonly commandWatch: GuardedCommandWatch
  readonly guardedCommandDrain: GuardedCommandDrain
  readonly guardedCommandRunner: GuardedCommandRunner
}

/** Starts the components that can take this machine down: the OS updater and the guarded commands of `muster run`. */
export function startSystemComponents(
  context: DaemonContext,
  { content }: FileComponents,
  distribution: Distribution,
  serving: Serving,
): SystemComponents {
  const { config, report, core, durable, damaged, redactor, features, identity, cleanup } = context

  const beforeReboot = (signal: AbortSignal): Promise<void> =>
    requireRebootAllowed(features, identity.id, signal)

  const drainer: NodeDrainer = {
    drain: async (signal) => {
      await beforeReboot(signal)
      await serving.waitForBaseline(signal)
      return await distribution.drainer.drain(signal)
    },
    uncordon: () => distribution.drainer.uncordon(),
  }

  const { env } = buildOriginOptions(config)
  const notesPath = notesPathOf(config)
  const slots = startOsUpdater({
    directory: join(config.stateDirectory, 'os'),
    embeddedCloudConfig: embeddedCloudConfigHooks(context),
    root: '/',
    env,
    os: config.os,
    markerDirectory: notesPath,
    drainer,
    content,
    peers: imagePeers(
      { plan: () => core.driver.plan(), status: () => core.driver.status() },
      askOnceStarted(context.peerClient),
      content,
    ),
    findBundledImage: async (name) =>
      (await Promise.all(features.map((feature) => feature.bundledSystem?.(name)))).find(Boolean) ?? null,
    isBroken: serving.wasBroken,
    backUp: (signal) => backUpForStep(context, 'image', signal),
    isNew: durable === null && damaged === null,
    formatLevel: () => levelOf(core.driver.status().cluster),
    log: report.log,
    onObserved: (observed) =>
      core.report({ kind: 'os', observed: observed && redactor.observedOsState(observed) }),
  })
  cleanup.defer(async () => (await slots).stop())

  const rebooters = watchRebooters({
    shell: systemShell({ env: process.env, markerDirectory: notesPath }),
    mayDisable: config.os.onlyMusterReboots,
    log: report.log,
  })
  cleanup.defer(() => rebooters.stop())
  context.problemSources.push(rebooters.problems)

  return { serving, slots, rebooters, ...startGuardedCommands(context, drainer, beforeReboot) }
}

/** Waits for the backup before a rollout step. Throws if the backup fails, or as soon as the step is cancelled. */
async function backUpForStep(
  { features }: Pick<DaemonContext, 'features'>,
  kind: 'image' | 'command',
  signal: AbortSignal,
): Promise<void> {
  await Promise.race([prepareRolloutStep(features, kind), aborted(signal, signal)])
  signal.throwIfAborted()
}

/** Returns the hooks with which the OS updater checks, keeps and reverts the cloud-config that an OS image embeds. */
function embeddedCloudConfigHooks({ config, core, features }: DaemonContext): EmbeddedCloudConfig {
  return {
    admit: (system) => {
      for (const feature of features) feature.checkImage?.(system)
    },
    // An image that lacks a configured file must fall back, because it might be unable to pull its successor.
    check: () =>
      config.optionalFiles.unusableFilesProblem()?.message ??
      embeddedNetworkError(
        '/',
        core.driver.status().nodes.filter(({ role, path }) => role !== 'pending' && path !== 'self'),
      ),
    keep: () => commitEmbeddedSettings('/'),
    undo: () => {
      revertEmbeddedSettings('/')
      updateUnencryptedCopy('/')
    },
  }
}

/**
 * Starts the components that run guarded commands (`muster run`) under the disruption lock. The core's events call such
 * a command an `errand`, and the lock's ID `attempt`.
 */
function startGuardedCommands(
  { config, core, features, redactor, cleanup }: DaemonContext,
  drainer: NodeDrainer,
  beforeReboot: (signal: AbortSignal) => Promise<void>,
): Omit<SystemComponents, 'serving' | 'slots' | 'rebooters'> {
  const commandWatch = startGuardedCommandWatch({
    onExit: (process, code) => core.report({ kind: 'errand.over', process, code }),
  })
  cleanup.defer(() => commandWatch.stop())

  const guardedCommandDrain = startGuardedCommandDrain({
    markerPath: join(config.stateDirectory, 'errand.emptied'),
    drainer,
    heldLock: () => {
      const { act: lock, self } = core.driver.status()
      return lock?.kind === 'run' && lock.node === self.name ? lock.attempt : null
    },
  })
  cleanup.defer(guardedCommandDrain.stop)

  // Users' commands get no proxy from /etc/environment, which would divert their requests to local services.
  const inheritedEnv = outboundVariables(process.env)
  const guardedCommandRunner = startGuardedCommandRunner({
    directory: guardedCommandDirectory(config.stateDirectory),
    env: { ...inheritedEnv, PATH: process.env.PATH },
    requiresSignatures: config.os.keys.length > 0,
    begin: (guardedCommand) => core.driver.beginGuardedCommand(guardedCommand),
    onVerdict: (lockId, error) => core.report({ kind: 'errand.verdict', attempt: lockId, fault: error }),
    withoutSecrets: (text) => redactor.text(text),
    backUp: (signal) => backUpForStep({ features }, 'command', signal),
    drain: guardedCommandDrain.drain,
    beforeReboot,
    watchHealth: () => startHealthChecks({ ...config.os.health, env: inheritedEnv }),
  })
  cleanup.defer(() => guardedCommandRunner.stop())

  return { commandWatch, guardedCommandDrain, guardedCommandRunner }
}

export interface DaemonComponents extends MeshComponents, FileComponents, SystemComponents {
  readonly distribution: Distribution
  readonly driver: CoreDriver
}

/** Starts the built-in controllers that need the core state machine to be running. */
export function startControllers(
  context: DaemonContext,
  { distribution, rebooters, names }: DaemonComponents,
): void {
  const { config, core, cleanup, log } = context
  const controlPlane = createControlPlane(context, distribution)
  rebooters.join(controlPlane)

  // Start the controller that publishes machine names in CoreDNS even if that feature is disabled (`writesHostNames`),
  // because the controller must then remove the DNS entries that it published earlier.
  cleanup.defer(
    startPodNames({ ...controlPlane, isOn: config.writesHostNames, names: names.current, log: log.write })
      .stop,
  )

  const conntrackTuner = shortenConntrackTimeout(
    () =>
      distribution.observedState().running && (core.committedSettings()?.settings.failoverAfterMs ?? 0) > 0,
  )
  cleanup.defer(() => conntrackTuner.stop())
}

/** Returns a peer RPC client for components that start before the real one. Calls fail until that client exists. */
const askOnceStarted =
  (peerClient: DaemonContext['peerClient']): QueryPeer =>
  (...call) =>
    peerClient.ask?.(...call) ?? Promise.reject(new Error('the daemon is starting'))
