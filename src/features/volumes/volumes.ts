/**
 * Backs up local volumes with restic, restores and moves them. core/volumes decides what is due.
 *
 *     holder, the machine with the volume             keeper, another server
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
import {
  type LocalControlPlane,
  runsControlPlane,
  withOwnApi,
} from '../../host/distribution/control-plane.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import type { Streams } from '../../host/net/p2p/streams/streams.ts'
import type { BackupSettings, Backups } from '../backups/backups.ts'
import type { BackupServer } from './backup-server/backup-server.ts'
import { backupsHere, findBackups, placeOrder } from './backup-server/place-order.ts'
import { runJob } from './backup-server/run-job.ts'
import { bucketStore, directoryStore } from './backup-server/stores.ts'
import { Calls } from './calls.ts'
import { type Job, nextJob } from './core/jobs.ts'
import { type FoundBackups, type Listing, listed, type Planned, type VolumeRequest } from './core/listing.ts'
import { isLate, volumeProblems } from './core/problems.ts'
import { awaitsRecovery, type LocalVolume, type Site } from './core/record.ts'
import { errorOf, VolumeError } from './errors.ts'
import { execInContainer } from './kubernetes/exec.ts'
import { readInventory } from './kubernetes/inventory.ts'
import { hostPaths } from './kubernetes/pods.ts'
import { clusterKey, dropRecord } from './kubernetes/records.ts'
import { Holder } from './machine/volume-machine.ts'
import { freezerRoot } from './machine/writers.ts'

export interface VolumesOptions extends LocalControlPlane {
  readonly self: string
  readonly stateDirectory: string
  readonly settings: BackupSettings
  readonly origin: OriginOptions
  readonly datastore: Pick<Backups, 'newest' | 'afterNewVolume'>
  readonly log: WriteLog
  everyMs(): number | null
  rules(): readonly K3sRule[]
}

const LOOK_MS = 30_000
/** While an app waits for its volume. */
const SOON_MS = 3_000
/** A slow upload of one volume then holds up no other. */
const AT_ONCE: Partial<Record<Job, number>> = { 'back up': 2, recover: 1 }
/** Each takes a restic on two machines. */
const RECOVERIES_MAX = 4
/** For apps that make volumes all the time. */
const DATASTORE_REST_MS = 15 * 60_000

export class Volumes {
  readonly #options: VolumesOptions
  readonly #calls: Calls
  readonly #loops: readonly [looks: ControllerLoop, sweeps: ControllerLoop]
  readonly #stores: Pick<BackupServer, 'own' | 'external'>
  readonly #keyReads = new SerialQueue()
  /** By claim. A repository has one job at a time. */
  readonly #running = new Map<string, { readonly job: Job; readonly ending: AbortController }>()
  /** Null on machines that are no servers. */
  #seen: { readonly volumes: readonly LocalVolume[]; readonly site: Site } | null = null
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
    const holder = new Holder(join(stateDirectory, 'volumes'), freezerRoot())
    const onError = (error: unknown, failures: number): number => {
      log('debug', 'volume.not-looked', { message: errorOf(error).message })
      return backOffMs(failures, SOON_MS, LOOK_MS)
    }
    const looks = new ControllerLoop({ reconcile: (woken) => this.#look(woken), onError, isCoalesced: true })
    this.#loops = [
      looks,
      new ControllerLoop({ reconcile: () => holder.sweep().then(() => LOOK_MS), onError, isCoalesced: true }),
    ]
    this.#stores = {
      own: directoryStore('server', stateDirectory, () => status().self.name),
      external: [
        ...(folder === null ? [] : [directoryStore('folder', folder, () => folder)]),
        ...(s3 === null ? [] : [bucketStore({ ...s3, origin, signal: looks.stopped })]),
      ],
    }
    this.#calls = new Calls(options.self, {
      ...holder.handlers,
      backups: ({ claim }, signal) => this.#asKeeper((keeper) => backupsHere(keeper, claim, signal)),
      async wake() {
        looks.wake()
        return null
      },
    })
  }

  join(streams: Streams): Promise<void> {
    return this.#calls.join(streams, (peer) =>
      this.#site().machines.some(({ id, isServer }) => isServer && id === peer),
    )
  }

  /** @param isBrief leaves out the hostPaths, for which all pods are read */
  list(isBrief: boolean): Promise<Listing> {
    return this.#asKeeper(async ({ api }) => {
      const { volumes, unsaved } = await readInventory(api)
      const site = this.#site()
      this.#seen = { volumes, site }
      return {
        volumes: volumes.map((volume) => listed(volume, site)),
        unsaved: [...unsaved, ...(isBrief ? [] : await hostPaths(api))],
      }
    })
  }

  backups(claim: string, signal: AbortSignal): Promise<FoundBackups> {
    return this.#asKeeper((keeper) => findBackups(keeper, claim, signal))
  }

  order(request: VolumeRequest, signal: AbortSignal): Promise<Planned> {
    return this.#asKeeper((keeper) => placeOrder(keeper, request, signal))
  }

  /** The volumes that are to be saved, as of the last look. */
  ages(): VolumeAge[] {
    if (this.#seen === null) return []
    const { volumes, site } = this.#seen
    return volumes
      .filter(({ policy }) => policy.method !== null)
      .map((volume) => ({
        claim: volume.claim,
        at: volume.record?.backup?.at ?? null,
        isLate: isLate(volume, site),
      }))
  }

  problems(): HostProblem[] {
    return this.#seen === null ? [] : volumeProblems(this.#seen.volumes, this.#seen.site)
  }

  /** It waits for nothing: every job may be cut at any moment. */
  stop(): void {
    for (const loop of this.#loops) void loop.stop()
    this.#endJobs('the daemon stops')
  }

  #endJobs(why: string): void {
    for (const { ending } of this.#running.values()) ending.abort(new Error(why))
  }

  async #look(woken: AbortSignal): Promise<number> {
    if (!runsControlPlane(this.#options)) {
      const isKeeper = this.#isKeeper()
      // Backups also grow old while Kubernetes cannot be asked.
      this.#seen = this.#seen !== null && isKeeper ? { ...this.#seen, site: this.#site() } : null
      // After a power cut during a restore, an app waits for the first look.
      return isKeeper ? SOON_MS : LOOK_MS
    }
    if (this.#options.status().restore !== undefined) {
      this.#endJobs('the datastore is being restored')
      return SOON_MS
    }
    return await this.#asKeeper(async ({ api, key }) => {
      const { volumes, gone } = await readInventory(api)
      // A job has ended meanwhile, so this may be outdated.
      if (woken.aborted) return 0
      const site = this.#site()
      this.#seen = { volumes, site }
      const orders = volumes.filter(({ record }) => record?.order).length
      for (const volume of volumes.toSorted((a, b) => (a.record?.triedAt ?? 0) - (b.record?.triedAt ?? 0))) {
        const running = this.#running.get(volume.claim)
        const job = running === undefined ? nextJob(volume, site) : null
        if (running?.job === 'back up' && volume.record?.order)
          running.ending.abort(new Error('an order goes first'))
        if (job !== null && (job !== 'recover' || orders < RECOVERIES_MAX)) this.#start(job, volume)
      }
      if (orders > 0 || volumes.some((volume) => awaitsRecovery(volume, site))) return SOON_MS
      // So each server has its copy of the key.
      if (volumes.some(({ record }) => record !== null)) await key()
      if (site.isLeader) {
        for (const name of gone) await dropRecord(api, name)
        this.#saveDatastore(volumes)
      }
      return LOOK_MS
    })
  }

  #start(job: Job, volume: LocalVolume): void {
    const alike = [...this.#running.values()].filter((other) => other.job === job)
    if (alike.length === AT_ONCE[job]) return
    const { claim } = volume
    const ending = new AbortController()
    this.#running.set(claim, { job, ending })
    const end = (looksAgain: boolean): void => {
      this.#running.delete(claim)
      if (looksAgain) this.#loops[0].wake()
    }
    this.#asKeeper((keeper) => runJob(keeper, job, volume, ending.signal)).then(
      () => end(true),
      (error: unknown) => {
        if (!ending.signal.aborted)
          this.#options.log('warn', 'volume.failed', { claim, job, message: errorOf(error).message })
        end(ending.signal.aborted)
      },
    )
  }

  /** After a fire, a volume comes back only if the datastore's backup knows it, and that is made once a day. */
  #saveDatastore(volumes: readonly LocalVolume[]): void {
    const { datastore, settings, log } = this.#options
    const newest = datastore.newest()
    const isWanted = this.#stores.external.length > 0 && (settings.usesDefault || settings.schedule !== null)
    if (!isWanted || newest === null || performance.now() - this.#datastoreSavedAt < DATASTORE_REST_MS) return
    if (!volumes.some(({ record }) => record?.backup && record.since > (newest.at ?? 0))) return
    this.#datastoreSavedAt = performance.now()
    datastore
      .afterNewVolume()
      .catch((error: unknown) => log('warn', 'backup.failed', { message: errorOf(error).message }))
  }

  #site(): Site {
    const { cluster, self, nodes } = this.#options.status()
    const tainting = this.#options.rules().filter(({ taints }) => taints.length > 0)
    return {
      cluster: cluster.id ?? '',
      self: self.id,
      isLeader: cluster.leader === self.id,
      machines: nodes
        .filter(({ role }) => role !== 'pending')
        .map(({ id, name, role, alive, stage }) => ({
          id,
          name,
          alive,
          isReady: stage === 'ready',
          isServer: role === 'server',
          isTainted: role === 'server' && tainting.some((rule) => matchesRule(rule, name, role)),
        })),
      everyMs: this.#options.everyMs(),
      now: Date.now(),
    }
  }

  /** Ready or not: a busy server is not ready for moments, in which its API mostly answers. */
  #isKeeper(): boolean {
    const kind = this.#options.distribution()?.kind ?? 'none'
    return isKubernetes(kind) && this.#options.status().self.role === 'server'
  }

  async #asKeeper<T>(use: (keeper: BackupServer) => Promise<T>): Promise<T> {
    const { stateDirectory, status, kubeconfig, log } = this.#options
    const { address } = status().self
    if (address === null || !this.#isKeeper())
      throw new VolumeError(
        'this machine does not run the Kubernetes API',
        'run the command on a server that `muster status` shows as ready',
      )
    return await withOwnApi(this.#options, (api) =>
      use({
        ...this.#stores,
        api,
        log,
        call: this.#calls.call,
        site: () => this.#site(),
        host: () => address,
        key: () => this.#keyReads.run(() => clusterKey(api, join(stateDirectory, 'volumes', 'key'))),
        exec: async (...asked) => execInContainer(await kubeconfig(), ...asked),
      }),
    )
  }
}
