/** Collects the health of all machines and apps on demand. A slow member delays the result only briefly. */
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { hasSpaceForImages, noSpaceForImagesText } from '../../../core/status/apps/images.ts'
import { isUnreachableMember } from '../../../core/status/apps/workloads.ts'
import {
  type AppHealth,
  type AppWarnings,
  appSchema,
  appWarningsSchema,
  type ClusterHealth,
  departuresSchema,
  heavyPodsSchema,
  reportedProblemsSchema,
} from '../../../core/status/health.ts'
import { hasKubernetes, type StatusDocument, type StatusNode } from '../../../core/status/status.ts'
import { peerCall } from '../../net/rpc/call.ts'
import type { ClusterCaller } from '../../net/rpc/collect.ts'
import { itemFrom, itemsFromAnyServer } from '../../net/rpc/collect.ts'

export interface HealthPoller {
  poll(): Promise<ClusterHealth>
}

/** How long results are reused before members are polled again. The dashboard itself refreshes every 2 s. */
const RESULT_TTL_MS = 10_000
const POLL_WAIT_TIMEOUT_MS = 700
/** How long a request waits for app health when no recent result is cached. */
const FIRST_POLL_WAIT_TIMEOUT_MS = 3_000
/** The timeout for app health, which takes seconds to compute in a cluster with thousands of pods. */
const APPS_TIMEOUT_MS = 20_000
export const APPS_MAX = 1_000
/** How many machines are asked for a health report in one poll. Those with the oldest reports are asked first. */
const MACHINES_PER_POLL_MAX = 32
/**
 * How long a machine's health report stays valid. A large cluster is polled in batches, and this time is then
 * multiplied by the number of batches.
 */
const REPORT_TTL_MS = 60_000

const fractionSchema = z.number().min(0).max(1)

/** A machine's health report. The schema is not strict, because later releases may add fields. */
export const machineHealthSchema = z.object({
  load: z.number().min(0),
  memory: fractionSchema,
  disks: z
    .array(z.object({ path: z.string().max(4_096), used: fractionSchema }))
    .max(64)
    .readonly(),
  imageDiskUsed: fractionSchema.optional(),
  heavyPods: heavyPodsSchema.optional(),
  problems: reportedProblemsSchema,
  /** The time of the latest datastore backup in Unix milliseconds. Null on agents; `at` is null if none exists. */
  backup: z.object({ at: z.number().nullable() }).nullable(),
  backupProblems: reportedProblemsSchema,
  departures: departuresSchema,
})
export type MachineHealthReport = z.infer<typeof machineHealthSchema>

const appHealthSchema = appSchema.extend({
  namespace: z.string().max(253),
  name: z.string().max(253),
  ready: z.number().int().min(0),
  /** The desired number of replicas. */
  wanted: z.number().int().min(0),
  why: z.string().max(1_024).nullable(),
})

interface Timestamped<T> {
  readonly value: T | null
  readonly atMs: number
}

export const APPS_CALL = peerCall<{ brief: boolean }, AppHealth>({
  about: 'apps',
  request: z.object({ brief: z.boolean().default(false) }),
  item: appHealthSchema,
  itemsMax: APPS_MAX,
  timeoutMs: APPS_TIMEOUT_MS,
  isRoutine: true,
})
/** Requests the warnings about apps, which are called `remarks` on the wire and in `ClusterHealth`. */
export const APP_WARNINGS_CALL = peerCall<object, AppWarnings>({
  about: 'app-remarks',
  request: z.object({}),
  item: appWarningsSchema,
  timeoutMs: APPS_TIMEOUT_MS,
  isRoutine: true,
})
export const HEALTH_CALL = peerCall({
  about: 'health',
  request: z.object({}),
  item: machineHealthSchema,
  isRoutine: true,
})

const unreachableIds = ({ nodes }: StatusDocument): string =>
  nodes
    .filter(isUnreachableMember)
    .map(({ id }) => id)
    .join()

const waitAtMost = (timeoutMs: number, work: Promise<unknown>): Promise<unknown> =>
  Promise.race([work, sleep(timeoutMs, null, { ref: false })])

export function startHealthPoller(cluster: ClusterCaller): HealthPoller {
  const cache = new HealthCache(cluster)
  return { poll: () => cache.poll() }
}

/** Caches the health reports of machines and apps, and refreshes them when they are requested. */
class HealthCache {
  readonly #cluster: ClusterCaller
  readonly #machineReports = new Map<string, Timestamped<MachineHealthReport>>()
  #apps: Timestamped<Pick<ClusterHealth, 'apps' | 'remarks'>> = {
    value: null,
    atMs: Number.NEGATIVE_INFINITY,
  }
  /** When the last poll began, and the IDs of the members that were unreachable then. */
  #lastPoll = { atMs: Number.NEGATIVE_INFINITY, unreachable: '' }
  #machinesPoll: Promise<unknown> = Promise.resolve()
  #appsPoll: Promise<unknown> = Promise.resolve()

  constructor(cluster: ClusterCaller) {
    this.#cluster = cluster
  }

  /** Starts a new poll if the cache is outdated, waits briefly for it, and returns what is known by then. */
  async poll(): Promise<ClusterHealth> {
    const currentStatus = this.#cluster.status()
    const thisPoll = { atMs: performance.now(), unreachable: unreachableIds(currentStatus) }
    const hasReachabilityChanged = thisPoll.unreachable !== this.#lastPoll.unreachable

    // Cached app health becomes invalid when a machine turns unreachable or comes back.
    if (hasReachabilityChanged) this.#apps = { value: null, atMs: Number.NEGATIVE_INFINITY }
    if (hasReachabilityChanged || thisPoll.atMs - this.#lastPoll.atMs >= RESULT_TTL_MS) {
      this.#lastPoll = thisPoll
      this.#machinesPoll = this.#pollMachines(currentStatus)
      if (hasKubernetes(currentStatus)) this.#appsPoll = this.#pollApps()
    }

    const appsWaitMs =
      thisPoll.atMs - this.#apps.atMs < 2 * RESULT_TTL_MS ? POLL_WAIT_TIMEOUT_MS : FIRST_POLL_WAIT_TIMEOUT_MS
    await Promise.all([
      waitAtMost(POLL_WAIT_TIMEOUT_MS, this.#machinesPoll),
      waitAtMost(appsWaitMs, this.#appsPoll),
    ])
    return withFullImageDisks(this.#buildHealth(), currentStatus)
  }

  async #pollMachines({ nodes }: StatusDocument): Promise<void> {
    const admitted = nodes.filter(({ role }) => role !== 'pending')
    const admittedIds = new Set(admitted.map(({ id }) => id))
    for (const id of this.#machineReports.keys()) if (!admittedIds.has(id)) this.#machineReports.delete(id)

    const reportedAt = ({ id }: StatusNode): number =>
      this.#machineReports.get(id)?.atMs ?? Number.NEGATIVE_INFINITY

    const oldestFirst = admitted
      .filter(({ alive }) => alive)
      .sort((a, b) => (reportedAt(a) < reportedAt(b) ? -1 : 1))
    await Promise.all(oldestFirst.slice(0, MACHINES_PER_POLL_MAX).map((node) => this.#pollMachine(node)))
  }

  async #pollMachine({ id }: StatusNode): Promise<void> {
    const value = await itemFrom(this.#cluster.ask, id, HEALTH_CALL, {})
    this.#machineReports.set(id, { value, atMs: performance.now() })
  }

  async #pollApps(): Promise<void> {
    const startingPoll = this.#lastPoll
    const [value, warnings] = await Promise.all([
      itemsFromAnyServer(this.#cluster, APPS_CALL, { brief: false }),
      itemsFromAnyServer(this.#cluster, APP_WARNINGS_CALL, {}),
    ])

    // Discard the result if a machine has turned unreachable or come back in the meantime.
    if (startingPoll.unreachable !== this.#lastPoll.unreachable) return
    this.#apps = {
      value: { apps: value, ...(warnings?.[0] && { remarks: warnings[0] }) },
      atMs: performance.now(),
    }
  }

  #buildHealth(): ClusterHealth {
    const now = performance.now()
    const batchCount = Math.max(1, Math.ceil(this.#machineReports.size / MACHINES_PER_POLL_MAX))

    const valueIfFresh = <T>({ value, atMs }: Timestamped<T>): T | null =>
      now - atMs < batchCount * REPORT_TTL_MS ? value : null

    const reports = [...this.#machineReports].flatMap(([id, report]) => {
      const value = valueIfFresh(report)
      return value === null ? [] : [{ id, ...value }]
    })

    const backups = reports.flatMap(({ backup }) => backup ?? [])
    const backupProblems = reports.flatMap(({ id, backupProblems: problems = [] }) =>
      problems.map((problem) => ({ ...problem, node: id })),
    )

    return {
      apiVersion: 'muster/v1',
      machines: reports.map(({ backup, backupProblems: _, ...machine }) => machine),
      ...(backupProblems.length > 0 && { backupProblems }),
      apps: null,
      ...valueIfFresh(this.#apps),
      backup: newestBackupOf(backups),
    }
  }
}

/** Returns null if no server has reported on backups. `at` is null if no backup exists yet. */
function newestBackupOf(backups: readonly { readonly at: number | null }[]): ClusterHealth['backup'] {
  if (backups.length === 0) return null
  const newestAt = Math.max(...backups.map(({ at }) => at ?? 0))
  return { at: newestAt === 0 ? null : new Date(newestAt).toISOString() }
}

/** Adds the reason why machines lack images, if their own reports show it. */
function withFullImageDisks(health: ClusterHealth, { nodes }: StatusDocument): ClusterHealth {
  const { remarks, machines } = health

  const isFull = (id: string): boolean =>
    machines.some((machine) => machine.id === id && !hasSpaceForImages(machine))

  const names = nodes
    .filter(({ id, name }) => remarks?.lackingImages?.includes(name) && isFull(id))
    .map(({ name }) => name)
  if (remarks === undefined || names.length === 0) return health
  return { ...health, remarks: { ...remarks, risks: [...remarks.risks, noSpaceForImagesText(names)] } }
}
