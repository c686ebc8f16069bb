/** Starts the local and remote API servers, and connects their routes to the daemon's components. */

import { printablePlan } from '../../config.ts'
import {
  adoptDisk,
  imageAnswer,
  kubeconfigAnswer,
  resetMachine,
  storedFileAnswer,
  uploadAnswer,
  withAcceptedDowntime,
  withRefusal,
} from '../api/daemon-requests.ts'
import type { DaemonView } from '../api/handlers.ts'
import { trackPreviousSettings } from '../api/previous-settings.ts'
import { createTlsCredentials } from '../api/remote/certificate.ts'
import { startRemoteApi } from '../api/remote/https-server.ts'
import { replicateManifest } from '../api/replicate-manifests.ts'
import { type LocalApiServer, startLocalApi } from '../api/server.ts'
import { stackOf } from '../base/as-error.ts'
import { UNUSED_UPLOAD_TTL_MS } from '../downloads/content.ts'
import { isOnAnotherMember } from '../downloads/file-call.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'
import { startHealthPoller } from '../observe/health/health-poller.ts'
import { Redactor } from '../observe/journal/redactor.ts'
import { pastUpgrades } from '../os/failed-images.ts'
import { architectureMismatch } from '../os/sources/architecture-mismatch.ts'
import { deriveSigningKey } from '../state/identity/crypto.ts'
import type { DaemonContext } from './context.ts'
import { Departures } from './departures.ts'
import { clusterHistory } from './feature.ts'
import type { DaemonComponents } from './parts.ts'
import { knownSecrets } from './peer-calls.ts'

/**
 * Starts the API servers, and returns the Unix socket server. The caller must close that server last, because the
 * response to `muster reset` is sent after the other components have stopped.
 */
export async function startApiServers(context: DaemonContext, view: DaemonView): Promise<LocalApiServer> {
  const { config, identity, log, cleanup } = context
  const routeOptions = {
    view,
    onFailure: (error: unknown) => log.write('error', 'api.failed', { message: stackOf(error) }),
  }
  const localApi = await startLocalApi({ ...routeOptions, socketPath: config.socketPath })

  if (config.remote.port !== 0) {
    const credentials = await createTlsCredentials(deriveSigningKey(identity))
    const remoteApi = startRemoteApi({ ...routeOptions, ...config.remote, credentials, log: log.write })
    cleanup.defer(remoteApi.close)
    context.problemSources.push(remoteApi.problems)
  }
  return localApi
}

/** Builds the object through which the API handlers read the daemon's state and run its operations. */
export function createDaemonView(
  context: DaemonContext,
  parts: DaemonComponents,
  ask: QueryPeer,
): DaemonView {
  const { bugs, config, features, log, metrics, token, cleanup, keepServices, requestExit } = context
  const { mesh, distribution, driver } = parts

  const previousSettings = trackPreviousSettings(config.stateDirectory, driver.settings, (error) =>
    log.write('warn', 'settings.not-remembered', { message: stackOf(error) }),
  )
  cleanup.defer(previousSettings.stop)
  const departures = new Departures(features, context.identity.id, driver, ask)

  return {
    status: driver.status,
    history: () => clusterHistory(driver, features),
    subscribe: log.subscribe,
    metrics: async () =>
      await metrics.text(
        {
          version: context.version,
          status: driver.status(),
          traffic: await mesh.traffic(),
          gauges: () => features.flatMap((feature) => feature.metrics?.() ?? []),
        },
        bugs.report,
      ),
    traffic: () => mesh.traffic(),
    health: startHealthPoller({ status: driver.status, ask }).poll,
    settings: previousSettings.current,
    async redactedSettings() {
      const settings = context.core.settings()
      const text = new Redactor(await knownSecrets(context)).redact(printablePlan(settings))
      const { labels = [], revokedKeys: revoked = [] } = driver.plan() ?? {}
      return { operators: settings.operators, readers: settings.readers ?? [], labels, revoked, text }
    },
    networkToken: () => token.describeRotation(),
    kubeconfig: ({ address }) => kubeconfigAnswer(distribution, address),
    async order(command, issuer) {
      const findSelf = () => driver.status().nodes.find(({ id }) => id === context.identity.id)
      const adjustedCommand = withAcceptedDowntime(command, issuer, config.os.acceptDowntime)
      return (
        architectureMismatch(command, findSelf) ?? (await departures.submitCommand(adjustedCommand, issuer))
      )
    },
    checkDeparture: (leaving) => departures.check(leaving),
    ...fileHandlers(parts, ask),
    askPeer: ask,
    featureRoutes: () => features.flatMap(({ routes = [] }) => routes),
    ...guardedCommandHandlers(context, parts),
    survey: ({ from, ...issuer }) => driver.prepareRecovery(from, issuer),
    recover: driver.recover,
    departureWarnings: async ({ leaving }) => ({
      warnings: (
        await Promise.all(features.map((feature) => feature.departureWarnings?.(leaving.split(',')) ?? []))
      ).flat(),
    }),
    adopt: () => adoptDisk(driver),
    reset: (options) =>
      departures.reset(options, () =>
        resetMachine(driver, config.stateDirectory, async () => {
          keepServices.isOn = false
          await cleanup.disposeAsync()
          for (const feature of features) await feature.beforeReset?.()
        }).finally(() => requestExit('reset')),
      ),
  }
}

/** The handlers for OS images, uploads and manifests. */
function fileHandlers({ content, driver, slots }: DaemonComponents, ask: QueryPeer) {
  return {
    pastUpgrades: () => pastUpgrades(driver, ask),
    image: async (request, signal) =>
      imageAnswer((await slots).offer(request, signal), request.source, content),
    imageProgress: async (source) => (await slots).progressOf(source),
    checkImageSize: async (image) => withRefusal((await slots).checkSize(image).then(() => ({}))),
    imageWarnings: async (release) => (await slots).warnings(release),
    upload: async (request) => {
      const isOnPeer = () => isOnAnotherMember(request.sha256, driver.status(), ask)
      return await uploadAnswer((await slots).beginUpload(request, isOnPeer))
    },
    uploadPiece: async ({ body, ...chunk }) => uploadAnswer((await slots).addToUpload(chunk, body)),
    compareBlocks: async ({ body, ...chunk }) => withRefusal((await slots).compareBlocks(chunk, body)),
    takeFile: ({ path }) => storedFileAnswer(content.adoptLocal(path, UNUSED_UPLOAD_TTL_MS)),
    takeManifest: async ({ name, text }) => {
      const stored = await storedFileAnswer(content.adoptText(name, text, UNUSED_UPLOAD_TTL_MS))
      const servers = { status: driver.status(), ask }
      return stored.ok ? await replicateManifest({ name, sha256: stored.sha256 }, servers) : stored
    },
  } satisfies Partial<DaemonView>
}

/**
 * The handlers through which `muster run` coordinates its guarded command with the disruption lock. The core's events
 * call such a command an `errand`, and the lock's ID `attempt`.
 */
function guardedCommandHandlers(
  { identity }: DaemonContext,
  { driver, commandWatch, guardedCommandDrain }: DaemonComponents,
) {
  return {
    beginGuardedCommand: driver.beginGuardedCommand,
    async drainForGuardedCommand({ attempt: lockId }) {
      driver.handle({ kind: 'errand.wanted', attempt: lockId })
      const answer = guardedCommandDrain.requestDrain(lockId)
      // While the client must retry (`later`), prefer the status's description of what the node waits for.
      const waiting = driver.status().nodes.find(({ id }) => id === identity.id)?.serving?.waiting
      return answer.later && waiting !== undefined ? { ...answer, message: waiting } : answer
    },
    cancelGuardedCommand: (lockId) => driver.handle({ kind: 'errand.cancel', attempt: lockId }),
    endGuardedCommand: commandWatch.ended,
  } satisfies Partial<DaemonView>
}
