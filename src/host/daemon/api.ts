/** How people and programs reach this node: local socket, page and remote API. */

import { imageReports } from '../../features/apps/image-reports.ts'
import type { Backups } from '../../features/backups/backups.ts'
import { startDashboardServer } from '../../features/dashboard/server.ts'
import {
  adoptDisk,
  isOnAnotherMember,
  kubeconfigOf,
  resetMachine,
  storedFile,
  uploadedBytes,
  volumeAnswer,
  withRefusal,
} from '../api/daemon-requests.ts'
import { trackPreviousSettings } from '../api/previous-settings.ts'
import { credentialsOf } from '../api/remote/certificate.ts'
import { startRemoteApi } from '../api/remote/https-server.ts'
import { type LocalApiServer, startLocalApi } from '../api/server.ts'
import { spreadManifest } from '../api/spread-manifests.ts'
import type { DaemonView } from '../api/view.ts'
import { stackOf } from '../base/as-error.ts'
import type { Distribution } from '../distribution/distribution.ts'
import { startHealthPoller } from '../observe/health/health-poller.ts'
import type { CoreDriver } from '../state/core-driver.ts'
import { signingKeyOf } from '../state/identity/crypto.ts'
import type { DaemonContext } from './context.ts'
import type { FileParts, MeshParts, SystemParts } from './parts.ts'
import type { Services } from './services.ts'

interface ApiParts extends MeshParts, FileParts, SystemParts, Services {
  readonly distribution: Distribution
  readonly backups: Backups
  readonly driver: CoreDriver
}

/** @returns the socket's server. It outlives all other parts, as a reset is answered there. */
export async function openApi(base: DaemonContext, parts: ApiParts): Promise<LocalApiServer> {
  const { config, identity, log, opened } = base
  const answering = {
    view: viewOf(base, parts),
    onFailure: (error: unknown) => log.write('error', 'api.failed', { message: stackOf(error) }),
  }
  const api = await startLocalApi({ ...answering, socketPath: config.socketPath })
  const page = startDashboardServer({ ...answering, ...config.page, log: log.write, onBug: base.bugs.note })
  opened.defer(page.close)
  base.problems.push(page.problems)
  parts.mesh.watchAddress(page.follow)
  if (config.remote.port !== 0) {
    const credentials = await credentialsOf(signingKeyOf(identity))
    const remote = startRemoteApi({ ...answering, ...config.remote, credentials, log: log.write })
    opened.defer(remote.close)
    base.problems.push(remote.problems)
  }
  return api
}

function viewOf(base: DaemonContext, parts: ApiParts): DaemonView {
  const { bugs, config, log, metrics, token, opened, keep, end } = base
  const { mesh, content, bundles, distribution, backups, errands, driver, order, image, inquiry } = parts
  const remembered = trackPreviousSettings(config.stateDirectory, driver.settings, (error) =>
    log.write('warn', 'settings.not-remembered', { message: stackOf(error) }),
  )
  opened.defer(remembered.stop)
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
          outages: inquiry.outages(),
          volumes: parts.volumes.ages(),
        },
        bugs.note,
      ),
    traffic: () => mesh.traffic(),
    health: startHealthPoller({ status: driver.status, ask: inquiry.ask }).look,
    apps: parts.apps,
    appImages: async ({ machines }) => ({
      archives: driver.plan()?.archives ?? [],
      machines: machines ? await imageReports({ status: driver.status, ask: inquiry.ask }) : [],
    }),
    applyAgain: parts.applyAgain,
    hasLeftovers: parts.hasLeftovers,
    settings: remembered.known,
    networkToken: () => token.shown(),
    kubeconfig: ({ address }) => kubeconfigOf(distribution, address),
    order,
    image,
    upload: async (wanted) => {
      const isOnPeer = () => isOnAnotherMember(wanted.sha256, driver.status(), inquiry.ask)
      return await uploadedBytes((await parts.slots).beginUpload(wanted, isOnPeer))
    },
    uploadPiece: async ({ body, ...piece }) => uploadedBytes((await parts.slots).addToUpload(piece, body)),
    compareBlocks: async ({ body, ...piece }) => withRefusal((await parts.slots).compareBlocks(piece, body)),
    loadBundle: ({ path }, signal) => bundles.load(path, signal),
    bundleFile: bundles.get,
    takeFile: ({ path }) => storedFile(content.adoptLocal(path)),
    takeManifest: async ({ name, text }) => {
      const taken = await storedFile(content.adoptText(name, text))
      const servers = { status: driver.status(), ask: inquiry.ask }
      return taken.ok ? await spreadManifest({ name, sha256: taken.sha256 }, servers) : taken
    },
    backups,
    localVolumes: ({ brief }) => volumeAnswer(parts.volumes.list(brief === '1')),
    volumeBackups: ({ claim }, signal) => volumeAnswer(parts.volumes.backups(claim, signal)),
    orderVolume: (request, signal) => volumeAnswer(parts.volumes.order(request, signal)),
    testEvent: inquiry.testEvent,
    inquire: inquiry.ask,
    beginGuardedCommand: driver.beginGuardedCommand,
    async drainForGuardedCommand({ attempt }) {
      driver.handle({ kind: 'errand.wanted', attempt })
      return parts.guardedCommandDrain.ask(attempt)
    },
    cancelGuardedCommand: (attempt) => driver.handle({ kind: 'errand.cancel', attempt }),
    endGuardedCommand: errands.ended,
    survey: ({ from, ...by }) => driver.survey(from, by),
    recover: driver.recover,
    beginShutdown: (request) => parts.shutdown.begin(request),
    prepareResetOf: (...request) => parts.power.prepareReset(...request),
    diskWarnings: async ({ leaving }) => ({
      warnings: await parts.disk.departureWarnings(leaving.split(',')),
    }),
    adopt: () => adoptDisk(driver),
    reset: async () =>
      (await parts.disk.refusalToReset()) ??
      resetMachine(driver, config.stateDirectory, async () => {
        keep.isOn = false
        await opened.disposeAsync()
      }).finally(() => end('reset')),
  }
}
