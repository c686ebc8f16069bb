/** Collects the health of all machines and apps on demand. A slow member delays the result only briefly. */
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { hasRoomForImages, noRoomForImagesText } from '../../../core/status/apps/images.ts'
import { isUnreachableMember } from '../../../core/status/apps/workloads.ts'
import {
  type AppHealth,
  type AppWarnings,
  appSchema,
  appWarningsSchema,
  BACKUP_PROBLEMS_MAX,
  backupProblemSchema,
  type ClusterHealth,
  heavyPodsSchema,
  machineProblemsSchema,
} from '../../../core/status/health.ts'
import { hasKubernetes, type StatusDocument, type StatusNode } from '../../../core/status/status.ts'
import { peerCall } from '../../net/rpc/call.ts'
import type { ClusterCaller } from '../../net/rpc/collect.ts'
import { itemFrom, itemsFromAnyServer } from '../../net/rpc/collect.ts'

export interface HealthPoller {
  poll(): Promise<ClusterHealth>
}

/** How long results are reused before members are polled again. The dashboard itself refreshes every 2 s. */
const FRESH_MS = 10_000
const WAIT_MS = 700
/** How long a request waits for app health when no recent result is cached. */
const FIRST_WAIT_MS = 3_000
/** The timeout for app health, which takes seconds to compute in a cluster with thousands of pods. */
const APPS_MS = 20_000
export const APPS_MAX = 1_000
/** How many machines are asked for a health report in one poll. Those with the oldest reports are asked first. */
const ASKED_MAX = 32
/**
 * How long a machine's health report stays valid. A large cluster is polled in batches, and this time is then
 * multiplied by the number of batches.
 */
const OLD_MS = 60_000

const share = z.number().min(0).max(1)

/** A machine's health report. The schema is not strict, because later releases may add fields. */
export const machineHealthSchema = z.object({
  load: z.number().min(0),
  memory: share,
  disks: z
    .array(z.object({ path: z.string().max(4_096), used: share }))
    .max(64)
    .readonly(),
  imageDiskUsed: share.optional(),
  heavyPods: heavyPodsSchema.optional(),
  problems: machineProblemsSchema,
  /** The time of the latest datastore backup in Unix milliseconds. Null on agents; `at` is null if none exists. */
  backup: z.object({ at: z.number().nullable() }).nullable(),
  backupProblems: z.array(backupProblemSchema).max(BACKUP_PROBLEMS_MAX).optional(),
})
export type MachineHealthReport = z.infer<typeof machineHealthSchema>

const appHealthSchema = appSchema.extend({
  namespace: z.string().max(253),
  name: z.string().max(253),
  ready: z.number().int().min(0),
  wanted: z.number().int().min(0),
  why: z.string().max(1_024).nullable(),
})

interface Dated<T> {
  readonly value: T | null
  readonly atMs: number
}

export const APPS_CALL = peerCall<{ brief: boolean }, AppHealth>({
  about: 'apps',
  request: z.object({ brief: z.boolean().default(false) }),
  item: appHealthSchema,
  itemsMax: APPS_MAX,
  timeoutMs: APPS_MS,
  isRoutine: true,
})
export const APP_WARNINGS_CALL = peerCall<object, AppWarnings>({
  about: 'app-remarks',
  request: z.object({}),
  item: appWarningsSchema,
  timeoutMs: APPS_MS,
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

export function startHealthPoller(members: ClusterCaller): HealthPoller {
  const { status } = members
  const machines = new Map<string, Dated<MachineHealthReport>>()
  let apps: Dated<Pick<ClusterHealth, 'apps' | 'remarks'>> = { value: null, atMs: Number.NEGATIVE_INFINITY }
  let began = { atMs: Number.NEGATIVE_INFINITY, unreachable: '' }
  let asking: Promise<unknown> = Promise.resolve()
  let askingApps: Promise<unknown> = Promise.resolve()

  const askMachine = async ({ id }: StatusNode): Promise<void> => {
    const value = await itemFrom(members.ask, id, HEALTH_CALL, {})
    machines.set(id, { value, atMs: performance.now() })
  }

  const askApps = async (): Promise<void> => {
    const round = began
    const [value, remarks] = await Promise.all([
      itemsFromAnyServer(members, APPS_CALL, { brief: false }),
      itemsFromAnyServer(members, APP_WARNINGS_CALL, {}),
    ])
    if (round.unreachable !== began.unreachable) return
    apps = { value: { apps: value, ...(remarks?.[0] && { remarks: remarks[0] }) }, atMs: performance.now() }
  }

  const askMachines = async ({ nodes }: StatusDocument): Promise<void> => {
    const admitted = nodes.filter(({ role }) => role !== 'pending')
    const known = new Set(admitted.map(({ id }) => id))
    for (const id of machines.keys()) if (!known.has(id)) machines.delete(id)
    const age = ({ id }: StatusNode): number => machines.get(id)?.atMs ?? Number.NEGATIVE_INFINITY
    const next = admitted.filter(({ alive }) => alive).sort((a, b) => (age(a) < age(b) ? -1 : 1))
    await Promise.all(next.slice(0, ASKED_MAX).map(askMachine))
  }

  const known = (): ClusterHealth => {
    const now = performance.now()
    const rounds = Math.max(1, Math.ceil(machines.size / ASKED_MAX))
    const fresh = <T>({ value, atMs }: Dated<T>): T | null => (now - atMs < rounds * OLD_MS ? value : null)
    const heard = [...machines].flatMap(([id, one]) => {
      const value = fresh(one)
      return value === null ? [] : [{ id, ...value }]
    })
    const backups = heard.flatMap(({ backup }) => backup ?? [])
    const backupProblems = heard.flatMap((machine) => machine.backupProblems ?? [])
    const newest = Math.max(...backups.map(({ at }) => at ?? 0))
    return {
      apiVersion: 'muster/v1',
      machines: heard.map(({ backup, backupProblems: _, ...machine }) => machine),
      ...(backupProblems.length > 0 && { backupProblems }),
      apps: null,
      ...fresh(apps),
      backup: backups.length === 0 ? null : { at: newest === 0 ? null : new Date(newest).toISOString() },
    }
  }

  return {
    async poll() {
      const seen = status()
      const now = { atMs: performance.now(), unreachable: unreachableIds(seen) }
      const isChanged = now.unreachable !== began.unreachable
      // Cached app health becomes invalid when a machine turns unreachable or comes back.
      if (isChanged) apps = { value: null, atMs: Number.NEGATIVE_INFINITY }
      if (isChanged || now.atMs - began.atMs >= FRESH_MS) {
        began = now
        asking = askMachines(seen)
        if (hasKubernetes(seen)) askingApps = askApps()
      }
      const appsWaitMs = now.atMs - apps.atMs < 2 * FRESH_MS ? WAIT_MS : FIRST_WAIT_MS

      const atMost = (ms: number, work: Promise<unknown>) =>
        Promise.race([work, sleep(ms, null, { ref: false })])

      await Promise.all([atMost(WAIT_MS, asking), atMost(appsWaitMs, askingApps)])
      return withFullImageDisks(known(), seen)
    },
  }
}

/** Adds the reason why machines lack images, if their own reports show it. */
function withFullImageDisks(health: ClusterHealth, { nodes }: StatusDocument): ClusterHealth {
  const { remarks, machines } = health

  const isFull = (id: string): boolean =>
    machines.some((machine) => machine.id === id && !hasRoomForImages(machine))

  const names = nodes
    .filter(({ id, name }) => remarks?.lackingImages?.includes(name) && isFull(id))
    .map(({ name }) => name)
  if (remarks === undefined || names.length === 0) return health
  return { ...health, remarks: { ...remarks, risks: [...remarks.risks, noRoomForImagesText(names)] } }
}
