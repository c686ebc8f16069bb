/** What a node does besides the core's orders. */

import { join } from 'node:path'
import { machineOutline, manifestObjects, settingsAsFiles } from '../../config.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { manifestsOf } from '../../core/kubernetes/settings.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import { startApps } from '../../features/apps/apps.ts'
import { AppImages } from '../../features/apps/images/app-images.ts'
import { localContainerd } from '../../features/apps/images/containerd.ts'
import type { Backups } from '../../features/backups/backups.ts'
import { prepareRestore } from '../../features/backups/node-backups.ts'
import { type DiskGuard, startDiskPart } from '../../features/disk-encryption/feature.ts'
import { syncLonghornReplicas } from '../../features/longhorn/synchronous-replicas.ts'
import { startSpreading } from '../../features/placement/spread-add-ons.ts'
import { startSpreadingApps } from '../../features/placement/spread-apps.ts'
import { startRolloutController } from '../../features/rollout-resource/controller.ts'
import { powerSwitch } from '../../features/shutdown/power-off.ts'
import { PowerRequests } from '../../features/shutdown/power-requests.ts'
import { Shutdown } from '../../features/shutdown/shutdown.ts'
import { Volumes } from '../../features/volumes/volumes.ts'
import { offeredImage, withDowntime } from '../api/daemon-requests.ts'
import type { DaemonView } from '../api/view.ts'
import { withOwnApi } from '../distribution/control-plane.ts'
import type { Distribution } from '../distribution/distribution.ts'
import { forgetUnansweredConnections } from '../distribution/failover/unanswered-connections.ts'
import { DEFAULT_DATA_DIRECTORY } from '../distribution/kubernetes/paths.ts'
import { manifestDirectory, manifestPath, ownerOf } from '../distribution/manifests/files.ts'
import { startPodNames } from '../distribution/names/coredns.ts'
import { localHealth } from '../observe/health/local-health.ts'
import { platformArchitecture } from '../os/images/oci.ts'
import { architectureMismatch } from '../os/sources/architecture-mismatch.ts'
import type { CommandIssuer, CoreDriver } from '../state/core-driver.ts'
import { keepShutdown, uptimeNow } from '../state/shutdown-file.ts'
import type { DaemonContext } from './context.ts'
import { controlPlaneOf, type FileParts, type MeshParts, type SystemParts, startResetPart } from './parts.ts'
import { type Inquiry, startInquiry } from './peer-calls.ts'

interface Served extends MeshParts, FileParts, SystemParts {
  readonly distribution: Distribution
  readonly backups: Backups
  readonly driver: CoreDriver
}

export interface Services
  extends Pick<DaemonView, 'order' | 'image' | 'apps' | 'applyAgain' | 'hasLeftovers'> {
  readonly inquiry: Inquiry
  readonly shutdown: Shutdown
  readonly power: PowerRequests
  readonly volumes: Volumes
  readonly disk: DiskGuard
}

export function startServices(base: DaemonContext, parts: Served): Services {
  const { config, identity, log, core, network, members, opened, token } = base
  const { mesh, names, slots, rebooters, distribution, backups, driver } = parts
  const disk = startDiskPart(base, driver)
  const order = async (command: Command, by: CommandIssuer): Promise<CommandAnswer> => {
    const self = driver.status().nodes.find(({ id }) => id === identity.id)
    const manifests = manifestsOf(core.settings().k3s)
    const given =
      architectureMismatch(command, self) ??
      (await prepareRestore(command, { self, manifests, isSigned: by.operator !== null }, backups))
    if ('ok' in given) return given
    return disk.order(given, () => driver.command(withDowntime(given, by, config.os.acceptDowntime), by))
  }
  const image: DaemonView['image'] = async (wanted, signal) => offeredImage(await slots, wanted, signal)

  const own = controlPlaneOf(base, distribution)
  rebooters.join(own)
  // Pods get these from whichever server leads, even if this machine keeps none for itself.
  const podNames = startPodNames({ ...own, isOn: config.names, names: names.current, log: log.write })
  opened.defer(podNames.stop)
  const spreading = startSpreading({ ...own, settings: () => core.settings(), log: log.write })
  opened.defer(() => spreading.stop())
  const forgetting = forgetUnansweredConnections(
    () => distribution.facts().running && (core.planned()?.settings.failoverAfterMs ?? 0) > 0,
  )
  opened.defer(() => forgetting.stop())
  if (config.os.kubernetes) {
    const rollouts = startRolloutController({ ...own, history: driver.history, order, image, log: log.write })
    opened.defer(() => rollouts.stop())
  }

  const apps = startApps({
    ...own,
    manifests: () => core.planned()?.settings.k3s?.manifests ?? [],
    readObjects: manifestObjects,
    find: parts.content.find,
    placeOf: (kind, name) => ({
      path: manifestPath(manifestDirectory(kind, config.k3s.dataDirectory), name),
      owner: ownerOf(name),
    }),
    ask: (...question) => inquiry.ask(...question),
    withoutSecrets: (text) => base.redactor.text(text),
    log: log.write,
  })
  opened.defer(apps.stop)
  base.problems.push(apps.problems)

  const shutdown: Shutdown = startShutdown(base, parts, (...request) => power.shutdown(...request))
  const power = new PowerRequests({
    self: identity.id,
    plan: driver.plan,
    isMember: driver.isMember,
    answerShutdown: (given, from) => shutdown.answer(given, from),
    prepareReset: startResetPart(base, driver).prepare,
    log: log.write,
  })
  network.onOpen((joined) => power.join(joined))
  const spreadingApps = startSpreadingApps({
    ...own,
    ask: (...question) => inquiry.ask(...question),
    isWanted: () => (core.settings().failoverAfterMs ?? 0) > 0 && !shutdown.isQuiet('machines'),
    log: log.write,
  })
  opened.defer(() => spreadingApps.stop())
  const volumes = startVolumes(base, parts)
  const appImages = startAppImages(base, parts)
  const longhorn = syncLonghornReplicas(() => distribution.facts().running)
  opened.defer(longhorn.stop)
  base.problems.push(longhorn.problems)

  const inquiry: Inquiry = startInquiry({
    machineFile: () => machineOutline('/'),
    answerServing: parts.serving.answer,
    answerPower: (question, from) => power.answerInquiry(question, from),
    config,
    version: base.version,
    log,
    onBug: base.bugs.note,
    driver,
    identity,
    settings: () => settingsAsFiles(config, core.planned()?.settings ?? null),
    tokens: () => token.all(),
    content: parts.content,
    give: (wish) => distribution.offerProgram(wish),
    holding: (request) => distribution.holding(request),
    manifests: apps.answer,
    applyAgain: apps.applyAgainHere,
    appImages: () => appImages.report(),
    hasLeftovers: apps.answerLeftovers,
    shutdown,
    paths: () => Object.fromEntries(mesh.routes()),
    health: localHealth({
      ...own,
      directory: config.stateDirectory,
      backups,
      volumeAges: () => volumes.ages(),
      settings: () => core.planned()?.settings.k3s ?? null,
    }),
  })
  opened.defer(inquiry.stop)
  members.ask = inquiry.ask
  base.problems.push(inquiry.problems)
  network.onOpen(inquiry.join)
  return {
    order,
    image,
    inquiry,
    shutdown,
    power,
    volumes,
    disk,
    apps: apps.list,
    applyAgain: apps.applyAgain,
    hasLeftovers: apps.hasLeftovers,
  }
}

function startAppImages(
  { config, core, log, opened, problems }: DaemonContext,
  { content, driver }: Served,
): AppImages {
  const { bin, binDirectory, dataDirectory } = config.k3s
  const images = new AppImages({
    architecture: platformArchitecture(),
    content,
    log: log.write,
    plan: driver.plan,
    containerd(stopped) {
      const kind = core.settings().distribution
      if (!isKubernetes(kind)) return null
      const installed = join(binDirectory ?? join(config.stateDirectory, kind, 'bin'), kind)
      const data = dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind]
      return localContainerd({ kind, data, binaries: [installed, bin ?? []].flat() }, stopped)
    },
  })
  opened.defer(() => images.stop())
  problems.push(() => images.problems())
  return images
}

function startVolumes(base: DaemonContext, { distribution, backups }: Served): Volumes {
  const { config } = base
  const volumes = new Volumes({
    ...controlPlaneOf(base, distribution),
    self: base.identity.id,
    stateDirectory: config.stateDirectory,
    settings: config.backups,
    origin: { caFile: config.origin.caFile, env: config.origin.proxies.reveal() },
    datastore: backups,
    rules: () => base.core.settings().k3s?.rules ?? [],
    everyMs: () => base.core.settings().volumeBackupsMs ?? null,
    log: base.log.write,
  })
  base.opened.defer(() => volumes.stop())
  base.problems.push(() => volumes.problems())
  base.network.onOpen(({ streams }) => volumes.join(streams))
  return volumes
}

function startShutdown(base: DaemonContext, parts: Served, call: PowerRequests['shutdown']): Shutdown {
  const { driver, distribution, backups } = parts
  const shutdown = new Shutdown(
    {
      status: driver.status,
      id: base.identity.id,
      plan: driver.plan,
      uptime: uptimeNow,
      call,
      withApi: (use) => withOwnApi(controlPlaneOf(base, distribution), use),
      backUp: async () => (await backups.beforeShutdown()).about.name,
      keep: (record) => keepShutdown(base.config.stateDirectory, record),
      power: powerSwitch(process.env),
      onHold: (hold) => driver.handle({ kind: 'shutdown', hold }),
      log: base.log.write,
    },
    base.shutdown,
  )
  base.opened.defer(() => shutdown.stop())
  base.problems.push(() => shutdown.problems())
  return shutdown
}
