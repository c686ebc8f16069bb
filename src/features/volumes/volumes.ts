/**
 * Runs the background loops for local volumes, and answers requests to list, back up, restore and move them.
 *
 * Every machine serves the volumes on its own disk (machine/). A server also acts as a backup server (backup-server/):
 * it schedules the jobs, and calls the volume's machine for each step. A backup takes this path:
 *
 *     the volume's machine                            its backup server
 *     volume ──pause──▶ mirror ──restic, over the mesh──▶ repository ──restic copy──▶ second server, off site
 *                            ◀────────── calls ──────────  │
 *                                                          ▼ records and requests, in Kubernetes
 */

import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { backOffMs } from '../../core/base/back-off.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { type K3sRule, matchesRule } from '../../core/kubernetes/settings.ts'
import type { DepartedMember } from '../../core/plan/plan.ts'
import type { StandbyStatus } from '../../core/status/apps/standbys.ts'
import type { VolumeAge } from '../../core/status/apps/volumes.ts'
import { cgroupRoot } from '../../host/base/cgroups.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { nullIfMissing } from '../../host/base/files/read.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import {
  type LocalControlPlane,
  runsControlPlane,
  withLocalApi,
} from '../../host/distribution/control-plane.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import type { PeerCallHandler } from '../../host/net/rpc/call.ts'
import type { BackupSettings } from '../backups/backups.ts'
import { cachePerTarget, type S3Target } from '../backups/s3-target.ts'
import type { DatastoreBackups } from './backup-server/app-backups.ts'
import { AppBackups } from './backup-server/app-backups.ts'
import { BACKUP_TOOLS, type BackupServer } from './backup-server/backup-server.ts'
import { findBackups, listLocalBackups } from './backup-server/find-backups.ts'
import { replicateHandler } from './backup-server/receive-backups.ts'
import { BUSY_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS, Scheduler } from './backup-server/scheduler.ts'
import { storedBackupHandlers } from './backup-server/stored-backups.ts'
import { bucketStore, directoryStore, folderStores } from './backup-server/stores.ts'
import { submitVolumeRequest } from './backup-server/submit-request.ts'
import { volumeCaller, volumeCallHandlers } from './calls.ts'
import { removedMachines } from './core/claims.ts'
import { deletedVolumeProblems } from './core/deleted-volumes.ts'
import {
  type FoundBackups,
  listedNotCopied,
  type PlannedOperation,
  toListedVolume,
  type VolumeListing,
  type VolumeRequest,
} from './core/listing.ts'
import { isLate, volumeProblems } from './core/problems.ts'
import { existingBackupTime, findOffSiteCopy, findOtherBackupServer } from './core/protection.ts'
import type { ClusterView, Machine } from './core/record.ts'
import { awaitsRecovery } from './core/record.ts'
import { diskUsageHandler, diskUsageProblems } from './disk-usage.ts'
import { toErrorReason, VolumeError } from './errors.ts'
import { execInContainer } from './kubernetes/exec.ts'
import { type Inventory, readInventory } from './kubernetes/inventory.ts'
import { hostPaths } from './kubernetes/pods.ts'
import { clusterKey } from './kubernetes/records.ts'
import { createPathsHandler } from './machine/disk-state.ts'
import { VolumeMachine } from './machine/volume-machine.ts'
import { PlacementController } from './placement/placement-controller.ts'
import { VolumeFailover } from './standby/volume-failover.ts'

export interface VolumesOptions
  extends LocalControlPlane,
    Pick<FeatureContext, 'ask' | 'clock' | 'driver' | 'members' | 'send'> {
  readonly self: string
  readonly stateDirectory: string
  readonly settings: Pick<BackupSettings, 'folder' | 'refusesVolatileFolder'>
  /** Returns the bucket in effect, which can change while the daemon runs. */
  bucket(): S3Target | null
  readonly origin: OriginOptions
  readonly datastore: DatastoreBackups
  readonly log: WriteLog
  backupIntervalMs(): number | null
  failoverAfterMs(): number
  departedMembers(): readonly DepartedMember[]
  nodeRules(): readonly K3sRule[]
}

export class Volumes {
  readonly #options: VolumesOptions
  readonly machine: VolumeMachine
  readonly placements: PlacementController
  readonly failover: VolumeFailover
  readonly peerCalls: readonly PeerCallHandler[]
  readonly #loops: readonly ControllerLoop[]
  readonly #stores: () => Pick<BackupServer, 'localStore' | 'offSiteStores'>
  /** Serializes access to the backup encryption key, because reading it may also create and store it. */
  readonly #keyReads = new SerialQueue()
  readonly #scheduler: Scheduler
  #lastSeen: (Pick<Inventory, 'volumes' | 'deleted'> & { readonly view: ClusterView }) | null = null
  /** True if this server has read the volumes from Kubernetes, and last found neither a volume nor a record of one. */
  hadNoVolumes = false
  /** Triggers datastore backups, so that the apps' Kubernetes objects are saved along with their volumes. */
  readonly #apps: AppBackups
  #diskProblems: readonly HostProblem[] = []

  constructor(options: VolumesOptions) {
    this.#options = options
    const { stateDirectory, settings, origin, status, log } = options
    this.machine = new VolumeMachine(join(stateDirectory, 'volumes'), cgroupRoot('freezer'), options.clock)
    this.placements = new PlacementController({
      ...options,
      machine: this.machine,
      datastoreEpoch: () => options.driver.plan()?.datastore.epoch ?? 0,
      view: () => this.#view(),
      isBackupServer: () => this.#isBackupServer(),
      withApi: (use) => withLocalApi(options, use),
      withServer: (use) => this.withServer(use),
    })

    this.failover = new VolumeFailover({
      ...options,
      machine: this.machine,
      withServer: (use) => this.withServer(use),
      machines: () => this.#machines(),
      isInCharge: () => options.driver.startsFailovers(),
      lockHolder: () => options.driver.plan()?.act?.node ?? null,
      hasAnnotatedClaims: () => this.#hasAnnotatedClaims(),
    })

    // A failed pass is logged only at debug level, and retried with a growing delay.
    const onError = (error: unknown, failures: number): number => {
      log('debug', 'volume.not-looked', { message: toErrorReason(error).message })
      return backOffMs(failures, BUSY_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS)
    }

    const schedulerLoop = new ControllerLoop({
      reconcile: (woken) => this.#reconcile(woken).finally(() => this.#updateLastSeen()),
      onError,
      isCoalesced: true,
    })

    this.#scheduler = new Scheduler({
      ...options,
      withServer: (use) => this.withServer(use),
      wake: () => schedulerLoop.wake(),
    })
    this.#apps = new AppBackups(options.datastore)

    this.#loops = [
      new ControllerLoop({
        reconcile: () => this.#backUpApps(),
        onError: (error) => {
          log('warn', 'backup.failed', { message: toErrorReason(error).message })
          return IDLE_POLL_INTERVAL_MS
        },
        isCoalesced: true,
      }),
      schedulerLoop,
      new ControllerLoop({ reconcile: () => this.#checkDisks(), onError, isCoalesced: true }),
      new ControllerLoop({
        reconcile: () => this.#sweep(),
        onError,
        isCoalesced: true,
      }),
    ]

    const localStore = directoryStore('server', stateDirectory, () => status().self.name)
    const folders = folderStores(settings)
    this.#stores = cachePerTarget(options.bucket, (target) => {
      const buckets =
        target === null ? [] : [bucketStore({ ...target, origin, signal: schedulerLoop.stopped })]
      return { localStore, offSiteStores: [...folders, ...buckets] }
    })

    const expectRequest = async (): Promise<null> => {
      this.#scheduler.expectRequest()
      this.failover.coordinator.wake()
      return null
    }

    const jobCalls = volumeCallHandlers({
      ...this.machine.handlers,
      paths: createPathsHandler(),
      ...this.failover.machine.handlers,
      ...storedBackupHandlers({
        localStore,
        tools: BACKUP_TOOLS,
        savedKey: () => nullIfMissing(readFile(join(stateDirectory, 'volumes', 'key'), 'utf8')),
      }),
      replicate: replicateHandler(this.#scheduler, (use) => this.withServer(use)),
      backups: (request, signal) => this.withServer((server) => listLocalBackups(server, request, signal)),
      wake: expectRequest,
      expectSet: expectRequest,
    })
    this.peerCalls = [
      ...jobCalls,
      ...this.placements.peerCalls,
      ...this.failover.peerCalls,
      diskUsageHandler(options.clock, schedulerLoop.stopped),
    ]
  }

  /** Lists the volumes. `isBrief` omits hostPath volumes, because finding them requires reading all pods. */
  list(isBrief: boolean): Promise<VolumeListing> {
    return this.withServer(async ({ api }) => {
      const { volumes, skippedVolumes, deleted } = await readInventory(api)
      const view = this.#view()
      this.#scheduler.volumes = volumes
      this.#scheduler.deleted = deleted
      this.#updateLastSeen()
      return {
        volumes: volumes.map((volume) => toListedVolume(volume, view)),
        unsaved: [...skippedVolumes, ...(isBrief ? [] : await hostPaths(api))],
        notCopied: listedNotCopied(deleted, view),
      }
    })
  }

  backups(claim: string, signal: AbortSignal): Promise<FoundBackups> {
    return this.withServer((server) => findBackups(server, claim, signal))
  }

  submitRequest(request: VolumeRequest, signal: AbortSignal): Promise<PlannedOperation> {
    return this.withServer((server) => submitVolumeRequest(server, request, signal))
  }

  /** Returns the backup state of the volumes that have backups enabled, as of the last pass. */
  ages(): VolumeAge[] {
    if (this.#lastSeen === null) return []
    const { volumes, view } = this.#lastSeen
    return volumes
      .filter(({ policy }) => policy.method !== null)
      .map((volume) => ({
        claim: volume.claim,
        at: awaitsRecovery(volume, view) ? null : existingBackupTime(volume.record, view),
        otherServer: findOtherBackupServer(volume, view),
        offSiteAt: findOffSiteCopy(volume, view)?.at ?? null,
        isLate: isLate(volume, view),
      }))
  }

  /** Like `ages()`, but first reads the volumes if no pass has yet, so that they do not appear to lack backups. */
  async loadAges(): Promise<VolumeAge[]> {
    if (this.#scheduler.volumes === null) await this.list(true)
    else this.#updateLastSeen()
    return this.ages()
  }

  /** Returns the state of the claims with the failover annotation. It makes no request if the last pass found none. */
  async standbys(): Promise<StandbyStatus[]> {
    if (this.#scheduler.volumes === null) await this.list(true)
    return this.#hasAnnotatedClaims() ? await this.failover.standbys() : []
  }

  /** The volumes and the cluster as of the last pass. Null if there are no volumes, or if they are unknown. */
  get lastSeen() {
    return this.#lastSeen
  }

  problems(): HostProblem[] {
    return this.#lastSeen === null
      ? [...this.placements.problems]
      : [
          ...this.placements.problems,
          ...this.#diskProblems,
          ...this.#scheduler.stalledJobs,
          ...volumeProblems(this.#lastSeen.volumes, this.#lastSeen.view),
          ...deletedVolumeProblems(this.#lastSeen.deleted, this.#lastSeen.view),
        ]
  }

  /** Aborts all volume jobs without waiting for them, which is safe because a job can be interrupted at any point. */
  stop(): void {
    for (const loop of this.#loops) void loop.stop()
    this.placements.stop()
    this.failover.stop()
    this.#scheduler.abortJobs('the daemon stops')
  }

  async #reconcile(woken: AbortSignal): Promise<number> {
    if (this.#options.status().restore !== undefined) {
      this.#scheduler.abortJobs('the datastore is being restored')
      this.#apps.onDatastoreRestored()
      return BUSY_POLL_INTERVAL_MS
    }
    if (!runsControlPlane(this.#options)) {
      // Poll quickly while this server starts, because an app may be waiting for an interrupted restore to be finished.
      if (this.#isBackupServer()) return BUSY_POLL_INTERVAL_MS
      this.#scheduler.volumes = null
      return IDLE_POLL_INTERVAL_MS
    }
    return await this.withServer((server) => this.#scheduler.reconcile(server, woken))
  }

  /**
   * Caches the volumes and cluster state for `problems()`. The daemon calls that method while it builds its status, so
   * reading the status there would recurse.
   */
  #updateLastSeen(): void {
    const { volumes, deleted } = this.#scheduler
    const hadAnnotatedClaims = this.#lastSeen?.volumes.some(({ policy }) => policy.hasFailover)
    if (!hadAnnotatedClaims && this.#hasAnnotatedClaims()) this.failover.coordinator.wake()
    if (volumes !== null) this.hadNoVolumes = volumes.length + deleted.length === 0
    this.#lastSeen = volumes === null || this.hadNoVolumes ? null : { volumes, deleted, view: this.#view() }
  }

  async #sweep(): Promise<number> {
    await this.machine.sweep()
    await this.failover.copies.sweep()
    return IDLE_POLL_INTERVAL_MS
  }

  async #checkDisks(): Promise<number> {
    const lastSeen = this.#lastSeen
    this.#diskProblems =
      lastSeen === null
        ? []
        : await diskUsageProblems(this.#options.ask, lastSeen.volumes, lastSeen.view.machines)
    return IDLE_POLL_INTERVAL_MS
  }

  async #backUpApps(): Promise<number> {
    const { volumes } = this.#scheduler
    if (
      volumes !== null &&
      this.#options.datastore.destinations().length > 0 &&
      runsControlPlane(this.#options)
    ) {
      await this.withServer((server) => this.#apps.reconcile(server, volumes))
    }
    return IDLE_POLL_INTERVAL_MS
  }

  #view(): ClusterView {
    const { cluster, self } = this.#options.status()
    const offSiteLocations = this.#stores().offSiteStores.map((store) => store.locationName())
    // The cluster's bucket is named by its URL. A former one no longer counts, because its owner may delete it.
    const isInUse = (location: string): boolean =>
      !/^https?:/i.test(location) || offSiteLocations.includes(location)
    return {
      cluster: cluster.id ?? '',
      self: self.id,
      isLeader: cluster.leader === self.id,
      machines: this.#machines(),
      removed: removedMachines(this.#options.departedMembers(), this.#options.members()),
      offSiteLocations: this.#options.datastore.isDrill() ? [] : offSiteLocations,
      destinationsWithApp: (volume) => this.#apps.destinationsWithApp(volume)?.filter(isInUse) ?? null,
      backupIntervalMs: this.#options.backupIntervalMs(),
      now: this.#options.clock.now(),
    }
  }

  #machines(): Machine[] {
    const taintRules = this.#options.nodeRules().filter(({ taints }) => taints.length > 0)
    return this.#options.members().map(({ id, name, address, role, alive, stage }) => ({
      id,
      name,
      address,
      alive,
      isReady: stage === 'ready',
      isServer: role === 'server',
      isTainted: role === 'server' && taintRules.some((rule) => matchesRule(rule, name, role)),
    }))
  }

  #hasAnnotatedClaims(): boolean {
    return this.#scheduler.volumes?.some(({ policy }) => policy.hasFailover) ?? false
  }

  /**
   * Whether this machine runs volume jobs. Readiness is ignored, because the API of an overloaded server usually still
   * works.
   */
  #isBackupServer(): boolean {
    const kind = this.#options.distribution()?.kind ?? 'none'
    return isKubernetes(kind) && this.#options.status().self.role === 'server'
  }

  /**
   * Calls `use` with the API client, stores and tools of a backup server. Throws unless this is a Kubernetes server.
   */
  async withServer<T>(use: (server: BackupServer) => Promise<T>): Promise<T> {
    const { stateDirectory, status, kubeconfig, log, clock } = this.#options
    const { address } = status().self
    const kind = this.#options.distribution()?.kind
    if (kind !== undefined && !isKubernetes(kind)) {
      throw new VolumeError(
        'this cluster does not run Kubernetes, so it has no volumes',
        'volumes need a cluster with k3s or k0s',
      )
    }
    if (address === null || !this.#isBackupServer()) {
      throw new VolumeError(
        'this machine does not run the Kubernetes API',
        'run the command on a server that `muster status` shows as ready',
      )
    }

    return await withLocalApi(this.#options, (api) =>
      use({
        ...this.#stores(),
        api,
        clock,
        tools: BACKUP_TOOLS,
        placements: this.placements.replicas,
        log,
        call: volumeCaller(this.#options.send),
        view: () => this.#view(),
        host: () => address,
        key: () => this.#keyReads.run(() => clusterKey(api, join(stateDirectory, 'volumes', 'key'))),
        exec: async (...args) => execInContainer(await kubeconfig(), ...args),
      }),
    )
  }
}
