/** Starts the local and remote API servers, and connects their routes to the daemon's components. */

import { printablePlan } from '../../config.ts'
import { yes } from '../../core/plan/commands.ts'
import {
  adoptDisk,
  kubeconfigOf,
  offeredImage,
  resetMachine,
  storedFile,
  uploadedBytes,
  withDowntime,
  withRefusal,
} from '../api/daemon-requests.ts'
import type { DaemonView } from '../api/handlers.ts'
import { trackPreviousSettings } from '../api/previous-settings.ts'
import { credentialsOf } from '../api/remote/certificate.ts'
import { startRemoteApi } from '../api/remote/https-server.ts'
import { type LocalApiServer, startLocalApi } from '../api/server.ts'
import { spreadManifest } from '../api/spread-manifests.ts'
import { stackOf } from '../base/as-error.ts'
import { UPLOAD_KEPT_MS } from '../downloads/content.ts'
import { isOnAnotherMember } from '../downloads/file-call.ts'
import type { AskPeer } from '../net/rpc/peers.ts'
import { startHealthPoller } from '../observe/health/health-poller.ts'
import { Redactor } from '../observe/journal/redactor.ts'
import { pastUpgrades } from '../os/failed-images.ts'
import { architectureMismatch } from '../os/sources/architecture-mismatch.ts'
import { signingKeyOf } from '../state/identity/crypto.ts'
import type { DaemonContext } from './context.ts'
import { departuresOf } from './departures.ts'
import type { Parts } from './parts.ts'
import { knownSecrets } from './peer-calls.ts'
import { refusalToLeave } from './vetoes.ts'

/**
 * Starts the API servers, and returns the Unix socket server. The caller must close that server last, because the
 * response to `muster reset` is sent after the other components have stopped.
 */
export async function openApi(base: DaemonContext, view: DaemonView): Promise<LocalApiServer> {
  const { config, identity, log, opened } = base
  const answering = {
    view,
    onFailure: (error: unknown) => log.write('error', 'api.failed', { message: stackOf(error) }),
  }
  const api = await startLocalApi({ ...answering, socketPath: config.socketPath })
  if (config.remote.port !== 0) {
    const credentials = await credentialsOf(signingKeyOf(identity))
    const remote = startRemoteApi({ ...answering, ...config.remote, credentials, log: log.write })
    opened.defer(remote.close)
    base.problems.push(remote.problems)
  }
  return api
}

export function viewOf(base: DaemonContext, parts: Parts, ask: AskPeer): DaemonView {
  const { bugs, config, features, log, metrics, token, opened, keep, end } = base
  const { mesh, content, distribution, commandWatch, driver } = parts
  const remembered = trackPreviousSettings(config.stateDirectory, driver.settings, (error) =>
    log.write('warn', 'settings.not-remembered', { message: stackOf(error) }),
  )
  opened.defer(remembered.stop)
  const departures = departuresOf(base, driver, ask)
  return {
    status: driver.status,
    history: driver.history,
    subscribe: log.subscribe,
    metrics: async () =>
      await metrics.text(
        {
          version: base.version,
          status: driver.status(),
          traffic: await mesh.traffic(),
          gauges: () => features.flatMap((each) => each.metrics?.() ?? []),
        },
        bugs.note,
      ),
    traffic: () => mesh.traffic(),
    health: startHealthPoller({ status: driver.status, ask }).poll,
    settings: remembered.known,
    async redactedSettings() {
      const settings = base.core.settings()
      const text = new Redactor(await knownSecrets(base)).redact(printablePlan(settings))
      const { labels = [], revokedKeys: revoked = [] } = driver.plan() ?? {}
      return { operators: settings.operators, readers: settings.readers ?? [], labels, revoked, text }
    },
    networkToken: () => token.shown(),
    kubeconfig: ({ address }) => kubeconfigOf(distribution, address),
    async order(command, by) {
      const self = () => driver.status().nodes.find(({ id }) => id === base.identity.id)
      const given = withDowntime(command, by, config.os.acceptDowntime)
      return architectureMismatch(command, self) ?? (await departures.order(given, by))
    },
    checkDeparture: async ({ allowUnchecked, ...departure }) =>
      (await refusalToLeave(features, departure, allowUnchecked)) ??
      yes('the safety checks allow this machine to leave the cluster'),
    pastUpgrades: () => pastUpgrades(driver, ask),
    image: async (wanted, signal) =>
      offeredImage((await parts.slots).offer(wanted, signal), wanted.source, content),
    imageProgress: async (source) => (await parts.slots).progressOf(source),
    checkImageSize: async (image) => withRefusal((await parts.slots).checkSize(image).then(() => ({}))),
    imageWarnings: async (offered) => (await parts.slots).warnings(offered),
    upload: async (wanted) => {
      const isOnPeer = () => isOnAnotherMember(wanted.sha256, driver.status(), ask)
      return await uploadedBytes((await parts.slots).beginUpload(wanted, isOnPeer))
    },
    uploadPiece: async ({ body, ...piece }) => uploadedBytes((await parts.slots).addToUpload(piece, body)),
    compareBlocks: async ({ body, ...piece }) => withRefusal((await parts.slots).compareBlocks(piece, body)),
    takeFile: ({ path }) => storedFile(content.adoptLocal(path, UPLOAD_KEPT_MS)),
    takeManifest: async ({ name, text }) => {
      const taken = await storedFile(content.adoptText(name, text, UPLOAD_KEPT_MS))
      const servers = { status: driver.status(), ask }
      return taken.ok ? await spreadManifest({ name, sha256: taken.sha256 }, servers) : taken
    },
    askPeer: ask,
    featureRoutes: () => features.flatMap(({ routes = [] }) => routes),
    beginGuardedCommand: driver.beginGuardedCommand,
    async drainForGuardedCommand({ attempt }) {
      driver.handle({ kind: 'errand.wanted', attempt })
      const answer = parts.guardedCommandDrain.ask(attempt)
      const waiting = driver.status().nodes.find(({ id }) => id === base.identity.id)?.serving?.waiting
      return answer.later && waiting !== undefined ? { ...answer, message: waiting } : answer
    },
    cancelGuardedCommand: (attempt) => driver.handle({ kind: 'errand.cancel', attempt }),
    endGuardedCommand: commandWatch.ended,
    survey: ({ from, ...by }) => driver.survey(from, by),
    recover: driver.recover,
    departureWarnings: async ({ leaving }) => ({
      warnings: (
        await Promise.all(features.map((each) => each.departureWarnings?.(leaving.split(',')) ?? []))
      ).flat(),
    }),
    adopt: () => adoptDisk(driver),
    reset: (options) =>
      departures.reset(options, () =>
        resetMachine(driver, config.stateDirectory, async () => {
          keep.isOn = false
          await opened.disposeAsync()
        }).finally(() => end('reset')),
      ),
  }
}
