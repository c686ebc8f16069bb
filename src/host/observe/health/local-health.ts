/** Computes the health of this machine and of the cluster's apps, in response to peer RPCs. */

import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { evaluateApps } from '../../../core/status/apps/app-health.ts'
import { listEndpoints } from '../../../core/status/apps/endpoints.ts'
import { listOomKills, listPressures } from '../../../core/status/apps/pressure.ts'
import { findMachinesMissingImages, listRisks } from '../../../core/status/apps/risks.ts'
import { reportedStandbys, type StandbyStatus } from '../../../core/status/apps/standbys.ts'
import { sharedAddressRisks, unreachableAppWarnings } from '../../../core/status/apps/unreachable.ts'
import { type Volume, type VolumeAge, volumeBackupSummary } from '../../../core/status/apps/volumes.ts'
import {
  isUnreachableMember,
  WorkloadIndex,
  type Workloads,
  workloadKey,
} from '../../../core/status/apps/workloads.ts'
import type { AppHealth, AppWarnings } from '../../../core/status/health.ts'
import { MISSING_IMAGES_MAX } from '../../../core/status/health.ts'
import {
  type LocalApiClient,
  type LocalControlPlane,
  runsControlPlane,
} from '../../distribution/control-plane.ts'
import type { ReadReplicatedVolumes } from '../../distribution/kubernetes/replicated-volumes.ts'
import { PeerCallError } from '../../net/rpc/protocol.ts'
import { APPS_MAX, type MachineHealthReport } from './health-poller.ts'
import { measureMachineHealth } from './machine.ts'
import { observeKubernetes, readVolumes, readWorkloads } from './read-workloads.ts'

/**
 * Reads the health of this machine, and of the cluster's apps and volumes. All methods except `machine` need a working
 * local Kubernetes API server, and throw a PeerCallError without one.
 */
export interface LocalHealth {
  machine(): Promise<MachineHealthReport>
  /** Returns each app's health. `isBrief` saves API calls by diagnosing only apps that are down, not degraded ones. */
  apps(isBrief: boolean): Promise<readonly AppHealth[]>
  appWarnings(): Promise<AppWarnings>
  volumes(): Promise<readonly Volume[]>
}

export interface LocalHealthOptions extends LocalControlPlane {
  readonly directory: string
  /** Returns the directory of the container images, or null if the cluster runs no Kubernetes. */
  imageDirectory(): string | null
  readonly replicatedVolumes: ReadReplicatedVolumes
  newestBackup(): MachineHealthReport['backup']
  volumeAges?(): Promise<readonly VolumeAge[]>
  standbys?(): Promise<readonly StandbyStatus[]>
  settings(): KubernetesSettings | null
}

/** The minimum time that workloads are cached, so that concurrent callers share one read of the API. */
const CACHE_TTL_MIN_MS = 2_000
/** The cache lifetime is the duration of the last API read times this factor, to limit the load on large clusters. */
const CACHE_TTL_FACTOR = 5

export function createLocalHealth({
  directory,
  imageDirectory,
  newestBackup,
  replicatedVolumes,
  settings,
  volumeAges,
  standbys = async () => [],
  ...controlPlane
}: LocalHealthOptions): LocalHealth {
  const reader = new WorkloadReader(controlPlane)

  /** Standbys matter only together with the pods, so a brief read skips both. */
  async function buildIndex(workloads: Workloads): Promise<WorkloadIndex> {
    const known = workloads.placement === null ? [] : await readForPeer(controlPlane, standbys)
    return new WorkloadIndex({ ...workloads, standbys: known }, controlPlane.status().nodes, Date.now())
  }

  return {
    machine: async () => ({
      ...(await measureMachineHealth(directory, imageDirectory())),
      backup: newestBackup(),
    }),
    async apps(isBrief) {
      const workloads = await (isBrief ? reader.readBrief() : reader.readCached())
      const index = await buildIndex(workloads)
      const apps = evaluateApps(index, Date.now()).slice(0, APPS_MAX)
      if (isBrief) return apps

      const endpoints = listEndpoints(index, controlPlane.status().cluster.address?.address)
      return apps.map((app) => ({ ...app, endpoints: endpoints.get(workloadKey(app)) }))
    },
    async appWarnings() {
      const index = await buildIndex(await reader.readCached())
      const status = controlPlane.status()
      const pressures = listPressures(index)
      const oomKills = listOomKills(index)
      const machinesMissingImages = findMachinesMissingImages(index).slice(0, MISSING_IMAGES_MAX)
      const reported = reportedStandbys(index.snapshot.standbys ?? [])

      return {
        ...(reported.length > 0 && { standbys: reported }),
        ...(pressures.length > 0 && { pressures }),
        ...(oomKills.length > 0 && { oomKills }),
        unanswered: unreachableAppWarnings(index, status, settings(), Date.now()),
        risks: [...listRisks(index), ...sharedAddressRisks(index, status, settings())],
        ...(machinesMissingImages.length > 0 && { lackingImages: machinesMissingImages }),
        volumes: index.snapshot.placement?.volumes.length ?? 0,
        ...volumeBackupSummary((await volumeAges?.()) ?? []),
      }
    },
    async volumes() {
      const [volumes, replicated, ages] = await readForPeer(controlPlane, ({ api }) =>
        Promise.all([readVolumes(api), replicatedVolumes(api), volumeAges?.()]),
      )
      const backupTimes = new Map(ages?.map(({ claim, at: backupAt }) => [claim, backupAt]))
      const goodReplicas = new Map(replicated.map((volume) => [volume.name, volume.good]))

      return volumes.map((volume) => {
        const backupAt = backupTimes.get(volume.claim ?? '') ?? null
        const replicas = goodReplicas.get(volume.name)
        return {
          ...volume,
          ...(backupAt !== null && { backupAgeMs: Date.now() - backupAt }),
          ...(replicas && { replicas }),
        }
      })
    },
  }
}

/** Reads the cluster's workloads from the local API server, and shares each full read among callers for a while. */
class WorkloadReader {
  readonly #controlPlane: LocalControlPlane
  #cache: { readonly workloads: Promise<Workloads>; expiresAt: number } | null = null

  constructor(controlPlane: LocalControlPlane) {
    this.#controlPlane = controlPlane
  }

  /** Skips the pods and nodes if possible. While a member is unreachable, it returns a full read instead. */
  readBrief(): Promise<Workloads> {
    return this.#areAllReachable() ? this.#read(true) : this.readCached()
  }

  readCached(): Promise<Workloads> {
    const startedAt = performance.now()
    if (this.#cache !== null && startedAt < this.#cache.expiresAt) return this.#cache.workloads

    const entry = { workloads: this.#read(false), expiresAt: Number.POSITIVE_INFINITY }

    const setExpiry = (): void => {
      const now = performance.now()
      entry.expiresAt = now + Math.max(CACHE_TTL_MIN_MS, CACHE_TTL_FACTOR * (now - startedAt))
    }

    entry.workloads.then(setExpiry, setExpiry)
    this.#cache = entry
    return entry.workloads
  }

  #read(isBrief: boolean): Promise<Workloads> {
    return readForPeer(this.#controlPlane, ({ api, watchedList }) =>
      readWorkloads(api, isBrief, this.#areAllReachable() ? watchedList : undefined),
    )
  }

  #areAllReachable(): boolean {
    return !this.#controlPlane.status().nodes.some(isUnreachableMember)
  }
}

/**
 * Reads from Kubernetes to answer a peer RPC. Throws if the result is unknown, so that the peer asks the next server.
 */
export async function readForPeer<T>(
  controlPlane: LocalControlPlane,
  read: (client: LocalApiClient) => Promise<T>,
): Promise<T> {
  if (!runsControlPlane(controlPlane)) throw noKubernetesError('the machine does not run the Kubernetes API')
  const observed = await observeKubernetes(controlPlane, read)
  if (observed.state === 'unknown') throw noKubernetesError(observed.reason)
  return observed.value
}

const noKubernetesError = (message: string): PeerCallError =>
  new PeerCallError(
    'MUSTER_E_NO_KUBERNETES',
    message.slice(0, 1_000),
    'run the command on a server that `muster status` shows as ready',
  )
