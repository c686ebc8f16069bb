/**
 * Backs up local volumes with restic, restores and moves them. This module connects the parts to the daemon.
 *
 *     the volume's machine                            its backup server
 *     volume ──pause──▶ mirror ──restic, over the mesh──▶ repository ──restic copy──▶ folder, bucket
 *                            ◀────────── calls ──────────  │
 *                                                          ▼ records and orders, in Kubernetes
 */

import { join } from 'node:path'
import type { HostProblem } from '../../core/base/problem.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { type K3sRule, matchesRule } from '../../core/kubernetes/settings.ts'
import type { VolumeAge } from '../../core/status/apps/volumes.ts'
import { backOffMs, ControllerLoop } from '../../host/base/controller-loop.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import {
  type LocalControlPlane,
  runsControlPlane,
  withOwnApi,
} from '../../host/distribution/control-plane.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import type { PeerCallHandler } from '../../host/net/rpc/call.ts'
import type { BackupSettings, Backups } from '../backups/backups.ts'
import { type BackupServer, TOOLS } from './backup-server/backup-server.ts'
import { backupsHere, findBackups, placeOrder } from './backup-server/place-order.ts'
import { BUSY_MS, IDLE_MS, Scheduler } from './backup-server/scheduler.ts'
import { bucketStore, directoryStore } from './backup-server/stores.ts'
import { volumeCaller, volumeCallHandler } from './calls.ts'
import { type FoundBackups, type Listing, listed, type Planned, type VolumeRequest } from './core/listing.ts'
import { isLate, volumeProblems } from './core/problems.ts'
import type { ClusterView, LocalVolume } from './core/record.ts'
import { errorOf, VolumeError } from './errors.ts'
import { execInContainer } from './kubernetes/exec.ts'
import { readInventory } from './kubernetes/inventory.ts'
import { hostPaths } from './kubernetes/pods.ts'
import { clusterKey } from './kubernetes/records.ts'
import { VolumeMachine } from './machine/volume-machine.ts'
import { freezerRoot } from './machine/writers.ts'

export interface VolumesOptions
  extends LocalControlPlane,
    Pick<FeatureContext, 'clock' | 'members' | 'send'> {
  readonly self: string
  readonly stateDirectory: string
  readonly settings: BackupSettings
  readonly origin: OriginOptions
  readonly datastore: Pick<Backups, 'newest' | 'afterNewVolume'>
  readonly log: WriteLog
  everyMs(): number | null
  rules(): readonly K3sRule[]
}

/** For apps that make volumes all the time. */
const DATASTORE_REST_MS = 15 * 60_000

export class Volumes {
  readonly #options: VolumesOptions
  readonly peerCall: PeerCallHandler
  readonly #loops: readonly [passes: ControllerLoop, sweeps: ControllerLoop]
  readonly #stores: Pick<BackupServer, 'own' | 'external'>
  readonly #keyReads = new SerialQueue()
  readonly #scheduler: Scheduler
  #seen: { readonly volumes: readonly LocalVolume[]; readonly view: ClusterView } | null = null
  #datastoreSavedAt = Number.NEGATIVE_INFINITY

  constructor(options: VolumesOptions) {
    this.#options = options
    const {
      stateDirectory,
      settings: { folder, s3 },
      origin,
      status,
      log,
    } = options
    const holder = new VolumeMachine(join(stateDirectory, 'volumes'), freezerRoot(), options.clock)
    const onError = (error: unknown, failures: number): number => {
      log('debug', 'volume.not-looked', { message: errorOf(error).message })
      return backOffMs(failures, BUSY_MS, IDLE_MS)
    }
    const passes = new ControllerLoop({
      reconcile: (woken) => this.#pass(woken).finally(() => this.#remember()),
      onError,
      isCoalesced: true,
    })
    this.#scheduler = new Scheduler({
      ...options,
      withServer: (use) => this.#withServer(use),
      wake: () => passes.wake(),
    })
    this.#loops = [
      passes,
      new ControllerLoop({ reconcile: () => holder.sweep().then(() => IDLE_MS), onError, isCoalesced: true }),
    ]
    this.#stores = {
      own: directoryStore('server', stateDirectory, () => status().self.name),
      external: [
        ...(folder === null ? [] : [directoryStore('folder', folder, () => folder)]),
        ...(s3 === null ? [] : [bucketStore({ ...s3, origin, signal: passes.stopped })]),
      ],
    }
    this.peerCall = volumeCallHandler({
      ...holder.handlers,
      backups: ({ claim }, signal) => this.#withServer((server) => backupsHere(server, claim, signal)),
      async wake() {
        passes.wake()
        return null
      },
    })
  }

  /** @param isBrief omits the hostPaths, which require reading all pods */
  list(isBrief: boolean): Promise<Listing> {
    return this.#withServer(async ({ api }) => {
      const { volumes, unsaved } = await readInventory(api)
      const view = this.#view()
      this.#scheduler.volumes = volumes
      this.#remember()
      return {
        volumes: volumes.map((volume) => listed(volume, view)),
        unsaved: [...unsaved, ...(isBrief ? [] : await hostPaths(api))],
      }
    })
  }

  backups(claim: string, signal: AbortSignal): Promise<FoundBackups> {
    return this.#withServer((server) => findBackups(server, claim, signal))
  }

  order(request: VolumeRequest, signal: AbortSignal): Promise<Planned> {
    return this.#withServer((server) => placeOrder(server, request, signal))
  }

  /** Returns the backup state of the volumes that have backups enabled, as of the last pass. */
  ages(): VolumeAge[] {
    if (this.#seen === null) return []
    const { volumes, view } = this.#seen
    return volumes
      .filter(({ policy }) => policy.method !== null)
      .map((volume) => ({
        claim: volume.claim,
        at: volume.record?.backup?.at ?? null,
        isLate: isLate(volume, view),
      }))
  }

  problems(): HostProblem[] {
    return this.#seen === null ? [] : volumeProblems(this.#seen.volumes, this.#seen.view)
  }

  /** Does not wait for jobs to end, because every job tolerates being interrupted at any point. */
  stop(): void {
    for (const loop of this.#loops) void loop.stop()
    this.#scheduler.abortJobs('the daemon stops')
  }

  async #pass(woken: AbortSignal): Promise<number> {
    if (!runsControlPlane(this.#options)) {
      // A server that is starting polls quickly: after a power cut during a restore, an app waits for the first pass.
      if (this.#isBackupServer()) return BUSY_MS
      this.#scheduler.volumes = []
      return IDLE_MS
    }
    if (this.#options.status().restore !== undefined) {
      this.#scheduler.abortJobs('the datastore is being restored')
      return BUSY_MS
    }
    const restMs = await this.#withServer((server) => this.#scheduler.pass(server, woken))
    if (restMs === IDLE_MS && this.#view().isLeader) this.#saveDatastore(this.#scheduler.volumes)
    return restMs
  }

  /** Caches the state for `problems`, which runs while the status is built and so cannot read the status itself. */
  #remember(): void {
    const { volumes } = this.#scheduler
    this.#seen = volumes.length === 0 ? null : { volumes, view: this.#view() }
  }

  /** After a fire, a volume comes back only if the datastore's backup knows it, and that is made once a day. */
  #saveDatastore(volumes: readonly LocalVolume[]): void {
    const { datastore, settings, log } = this.#options
    const newest = datastore.newest()
    const isWanted = this.#stores.external.length > 0 && (settings.usesDefault || settings.schedule !== null)
    if (
      !isWanted ||
      newest === null ||
      this.#options.clock.monotonic() - this.#datastoreSavedAt < DATASTORE_REST_MS
    )
      return
    if (!volumes.some(({ record }) => record?.backup && record.since > (newest.at ?? 0))) return
    this.#datastoreSavedAt = this.#options.clock.monotonic()
    datastore
      .afterNewVolume()
      .catch((error: unknown) => log('warn', 'backup.failed', { message: errorOf(error).message }))
  }

  #view(): ClusterView {
    const { cluster, self } = this.#options.status()
    const tainting = this.#options.rules().filter(({ taints }) => taints.length > 0)
    return {
      cluster: cluster.id ?? '',
      self: self.id,
      isLeader: cluster.leader === self.id,
      machines: this.#options.members().map(({ id, name, role, alive, stage }) => ({
        id,
        name,
        alive,
        isReady: stage === 'ready',
        isServer: role === 'server',
        isTainted: role === 'server' && tainting.some((rule) => matchesRule(rule, name, role)),
      })),
      everyMs: this.#options.everyMs(),
      now: this.#options.clock.now(),
    }
  }

  /** Readiness is not required: a busy server is briefly unready at times, while its API mostly still responds. */
  #isBackupServer(): boolean {
    const kind = this.#options.distribution()?.kind ?? 'none'
    return isKubernetes(kind) && this.#options.status().self.role === 'server'
  }

  async #withServer<T>(use: (server: BackupServer) => Promise<T>): Promise<T> {
    const { stateDirectory, status, kubeconfig, log, clock } = this.#options
    const { address } = status().self
    if (address === null || !this.#isBackupServer())
      throw new VolumeError(
        'this machine does not run the Kubernetes API',
        'run the command on a server that `muster status` shows as ready',
      )
    return await withOwnApi(this.#options, (api) =>
      use({
        ...this.#stores,
        api,
        clock,
        tools: TOOLS,
        log,
        call: volumeCaller(this.#options.send),
        view: () => this.#view(),
        host: () => address,
        key: () => this.#keyReads.run(() => clusterKey(api, join(stateDirectory, 'volumes', 'key'))),
        exec: async (...asked) => execInContainer(await kubeconfig(), ...asked),
      }),
    )
  }
}
