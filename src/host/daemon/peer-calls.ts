/** Serves the daemon's built-in peer RPCs and those of all features. */

import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { readMachineOutline, settingsAsFiles } from '../../config.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { isServer } from '../../core/plan/plan.ts'
import {
  type AppHealth,
  DEPARTURE_TEXT_MAX,
  DEPARTURES_MAX,
  type DepartureProgress,
} from '../../core/status/health.ts'
import { problemsToReport } from '../../core/status/overview/problems.ts'
import { STORE_MANIFEST_CALL } from '../api/replicate-manifests.ts'
import { stackOf } from '../base/as-error.ts'
import { DataSaver } from '../departure/data-saver.ts'
import { SelfDrain } from '../departure/self-drain.ts'
import { BINARY_CALL } from '../distribution/kubernetes/binary/from-servers.ts'
import { K3S_VERSION_CALL } from '../distribution/kubernetes/binary/version-query.ts'
import { DEFAULT_DATA_DIRECTORY, IMAGE_FOLDER } from '../distribution/kubernetes/paths.ts'
import { FILE_CALL } from '../downloads/file-call.ts'
import type { PeerCallHandler } from '../net/rpc/call.ts'
import { handleCall } from '../net/rpc/call.ts'
import { type Peers, startPeers } from '../net/rpc/peers.ts'
import {
  COMMAND_OUTPUT_CALL,
  LOGS_CALL,
  MACHINE_FILE_CALL,
  SUPPORT_CALL,
  VOLUMES_CALL,
} from '../observe/diagnostic-calls.ts'
import { APP_WARNINGS_CALL, APPS_CALL, HEALTH_CALL } from '../observe/health/health-poller.ts'
import { createLocalHealth } from '../observe/health/local-health.ts'
import { daemonSecrets, passwordsInFiles } from '../observe/journal/daemon-secrets.ts'
import { createDistributionLog, listSecretPaths } from '../observe/journal/distribution-logs.ts'
import { startJournal } from '../observe/journal/journal.ts'
import { currentSystemdUnit } from '../observe/journal/journald.ts'
import { encodingsOfText, readSecretsIn } from '../observe/journal/known-secrets.ts'
import { Redactor } from '../observe/journal/redactor.ts'
import { CHECKS_WHILE_RUNNING, reportCheck } from '../observe/preflight/checks.ts'
import { type CheckResult, checkEnvironment } from '../observe/preflight/environment.ts'
import { supportFiles } from '../observe/support/support-files.ts'
import { FAILED_IMAGES_CALL, trackFailedImages } from '../os/failed-images.ts'
import { guardedCommandDirectory, readGuardedCommandOutput } from '../os/guarded-commands/output.ts'
import { CONVERSIONS_CALL } from '../os/sources/image-peers.ts'
import type { DaemonContext } from './context.ts'
import { clusterHistory, createReplicatedVolumesReader } from './feature.ts'
import type { DaemonComponents } from './parts.ts'
import { createControlPlane } from './parts.ts'

export function startPeerCalls(context: DaemonContext, parts: DaemonComponents): Peers {
  const { driver, content, distribution } = parts

  const isServerInPlan = (id: NodeId): boolean => {
    const plan = driver.plan()
    return plan !== null && isServer(plan, id)
  }

  const failedImages = trackFailedImages(context.config.stateDirectory, driver, (error) =>
    context.log.write('warn', 'os.failure-not-remembered', { message: stackOf(error) }),
  )
  context.cleanup.defer(failedImages.stop)

  const selfDrain = new SelfDrain({
    self: context.identity.id,
    driver,
    drainer: distribution.drainer,
    drainTimeoutMs: context.config.os.drainTimeoutMs,
    markerPath: join(context.config.stateDirectory, 'departure.drained'),
    kubernetes: () => distribution.observedState(),
    log: context.report.log,
  })
  context.cleanup.defer(() => selfDrain.stop())

  const dataSaver = new DataSaver({ driver, owners: context.features })
  context.cleanup.defer(() => dataSaver.stop())

  const builtinHandlers = [
    dataSaver.peerCall,
    ...selfDrain.peerCalls,
    ...createDiagnosticHandlers(context, parts),
    ...createHealthHandlers(context, parts, () => [...selfDrain.progress(), ...dataSaver.progress()]),
    ...parts.serving.peerCalls,
    // Tells a peer which k3s or k0s binary it can download from this machine.
    handleCall(BINARY_CALL, async (request) => [(await distribution.offerBinary(request)) ?? []].flat()),
    handleCall(K3S_VERSION_CALL, async (request) => [await distribution.versionReport(request)]),
    handleCall(STORE_MANIFEST_CALL, async (file, signal, from) => {
      if (!isServerInPlan(from)) return []
      await content.adoptFromPeer(file, signal)
      return [file.sha256]
    }),
    handleCall(FILE_CALL, async (file) => ((await content.isShared(file.sha256)) ? [file.sha256] : [])),
    handleCall(FAILED_IMAGES_CALL, failedImages.known),
    handleCall(CONVERSIONS_CALL, async () => (await parts.slots).conversions()),
  ]

  const peers = startPeers({
    self: context.identity.id,
    nodes: () => driver.status().nodes,
    isMember: driver.isMember,
    isServer: isServerInPlan,
    handlers: () => [...builtinHandlers, ...context.features.flatMap(({ peerCalls = [] }) => peerCalls)],
    log: context.log.write,
  })
  context.cleanup.defer(peers.stop)
  context.peerClient.ask = peers.ask
  context.network.onOpen(peers.join)
  return peers
}

/** Returns every secret that must be redacted from logs and support archives. */
export const knownSecrets = async ({
  identity,
  token,
  config,
  features,
}: DaemonContext): Promise<string[]> => [
  ...daemonSecrets(identity, token.all(), config),
  ...passwordsInFiles(config),
  ...features.flatMap((feature) => feature.secrets?.() ?? []).flatMap(encodingsOfText),
  ...(await readSecretsIn(listSecretPaths(config))),
]

/** Returns the peer RPC handlers for logs and support archives. Secrets are removed from the responses. */
function createDiagnosticHandlers(context: DaemonContext, parts: DaemonComponents): PeerCallHandler[] {
  const { driver, mesh } = parts
  const { config, core, features } = context
  const secrets = (): Promise<string[]> => knownSecrets(context)
  const journal = startJournal({
    log: context.log,
    unit: currentSystemdUnit(process.env),
    program: () => core.committedSettings() && createDistributionLog(core.settings().distribution, config),
    secrets,
  })
  context.cleanup.defer(() => journal.stop())

  const runSupportChecks = async (): Promise<CheckResult[]> => {
    const { cluster } = config.settings
    const pendingChecks = CHECKS_WHILE_RUNNING.map((name) =>
      reportCheck(name, { ...config, cluster, mayServe: true }),
    )
    return [...(await Promise.all(pendingChecks)), ...(await checkEnvironment({ cluster, peers: [] }))]
  }

  return [
    handleCall(LOGS_CALL, (query, signal) => journal.read(query, signal)),
    handleCall(MACHINE_FILE_CALL, () => readMachineOutline('/')),
    handleCall(COMMAND_OUTPUT_CALL, async () => {
      const redactor = new Redactor(await secrets())
      const directory = guardedCommandDirectory(config.stateDirectory)
      return await readGuardedCommandOutput(directory, (line) => redactor.redactLine('output', line))
    }),
    handleCall(SUPPORT_CALL, async function* (_, signal) {
      const sources = {
        version: context.version,
        redactor: new Redactor(await secrets()),
        status: driver.status(),
        history: clusterHistory(driver, features),
        events: features.flatMap((feature) => feature.recentEvents?.() ?? []),
        paths: () => Object.fromEntries(mesh.routes()),
        settings: () => settingsAsFiles(config, core.committedSettings()?.settings ?? null),
      }
      yield* supportFiles({ ...sources, checks: runSupportChecks, journal }, signal)
    }),
  ]
}

/** Returns the peer RPC handlers for the health of this machine, and of the cluster's apps and volumes. */
function createHealthHandlers(
  context: DaemonContext,
  { driver, distribution }: DaemonComponents,
  readDepartures: () => DepartureProgress[],
): PeerCallHandler[] {
  const { config, core, features } = context
  const health = createLocalHealth({
    ...createControlPlane(context, distribution),
    directory: config.stateDirectory,
    imageDirectory() {
      const kind = core.settings().distribution
      if (!isKubernetes(kind)) return null
      return join(config.k3s.dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind], IMAGE_FOLDER[kind])
    },
    newestBackup: () => features.flatMap((feature) => feature.newestBackup?.() ?? [])[0] ?? null,
    volumeAges: async () =>
      (await Promise.all(features.map((feature) => feature.volumeAges?.() ?? []))).flat(),
    standbys: async () => (await Promise.all(features.map((feature) => feature.standbys?.() ?? []))).flat(),
    replicatedVolumes: createReplicatedVolumesReader(features),
    settings: () => core.committedSettings()?.settings.k3s ?? null,
  })

  /** The last brief and full answers. Redacting an answer reads every credential file of k3s or k0s. */
  const appsCache = new Map<boolean, Record<'apps' | 'redacted', readonly AppHealth[]>>()

  const redactedApps = async (isBrief: boolean): Promise<readonly AppHealth[]> => {
    const apps = await health.apps(isBrief)
    const cached = appsCache.get(isBrief)
    if (cached !== undefined && isDeepStrictEqual(cached.apps, apps)) return cached.redacted

    const redacted = new Redactor(await knownSecrets(context)).redactAll(apps)
    appsCache.set(isBrief, { apps, redacted })
    return redacted
  }

  return [
    handleCall(HEALTH_CALL, async () => {
      const departures = readDepartures()
        .slice(0, DEPARTURES_MAX)
        .map(({ node, text }) => ({ node, text: context.redactor.text(text).slice(0, DEPARTURE_TEXT_MAX) }))
      return [{ ...(await health.machine()), ...problemsToReport(driver.status()), departures }]
    }),
    handleCall(APPS_CALL, ({ brief }) => redactedApps(brief)),
    handleCall(APP_WARNINGS_CALL, async () => [await health.appWarnings()]),
    handleCall(VOLUMES_CALL, () => health.volumes()),
  ]
}
