/** Defines the health reports about machines and apps, which members request from each other on demand. */

import * as z from 'zod'
import type { Inferred } from '../base/inferred.ts'
import { SEVERITIES } from '../base/problem-kind.ts'
import { STANDBYS_MAX, standbyStatusSchema } from './apps/standbys.ts'

const diskSchema = z.object({
  /** Mount point. */
  path: z.string(),
  /** The fraction of space or of inodes in use, whichever is higher. */
  used: z.number(),
})
export type DiskHealth = Inferred<typeof diskSchema>

const podUsageSchema = z.object({
  /** NAMESPACE/NAME. */
  pod: z.string().max(512),
  amount: z.number().min(0),
})
export type PodUsage = Inferred<typeof podUsageSchema>

/** The pod that uses the most of each resource. A resource is absent unless that pod overloads the machine. */
export const heavyPodsSchema = z.object({
  /** In cores. */
  cpu: podUsageSchema.optional(),
  /** In bytes. */
  memory: podUsageSchema.optional(),
  /** In bytes per second. */
  logs: podUsageSchema.optional(),
})
export type HeavyPods = Inferred<typeof heavyPodsSchema>

const reportedProblemSchema = z.object({
  code: z.string(),
  severity: z.enum(SEVERITIES),
  since: z.iso.datetime(),
  message: z.string(),
  hint: z.string(),
})

export const REPORTED_PROBLEMS_MAX = 8
/** The problems that other members cannot find themselves. */
export const reportedProblemsSchema = z
  .array(reportedProblemSchema)
  .max(REPORTED_PROBLEMS_MAX)
  .readonly()
  .optional()

export const DEPARTURES_MAX = 8
export const DEPARTURE_TEXT_MAX = 1_024
const departureSchema = z.object({
  /** The ID of the machine that is about to leave. */
  node: z.string().max(128),
  /** A sentence that says what the departure waits for. */
  text: z.string().max(DEPARTURE_TEXT_MAX),
})
export type DepartureProgress = Inferred<typeof departureSchema>
/** The machine's own drain, and the copying of data that it does for a departure. */
export const departuresSchema = z.array(departureSchema).max(DEPARTURES_MAX).readonly().optional()

const machineSchema = z.object({
  id: z.string(),
  /** The one-minute load average divided by the number of cores. */
  load: z.number(),
  memory: z.number(),
  disks: z.array(diskSchema),
  /** The usage of the file system with the container images. Absent without one. */
  imageDiskUsed: z.number().optional(),
  heavyPods: heavyPodsSchema.optional(),
  problems: reportedProblemsSchema,
  departures: departuresSchema,
})
export type MachineHealth = Omit<Inferred<typeof machineSchema>, 'id'>

const riskSchema = z.object({
  /** The machine that runs all ready pods of the app. */
  machine: z.string().max(253),
  /** Why the app runs on only one machine, and how to fix that. */
  hint: z.string().max(1_024),
})

export const ENDPOINTS_MAX = 8
export const ENDPOINT_LENGTH_MAX = 512
const endpointsSchema = z.array(z.string().max(ENDPOINT_LENGTH_MAX)).max(ENDPOINTS_MAX)

export const appSchema = z.object({
  kind: z.enum(['Deployment', 'StatefulSet', 'DaemonSet']),
  namespace: z.string(),
  name: z.string(),
  ready: z.number(),
  /** The desired number of replicas. 0 means that the app was scaled down on purpose. */
  wanted: z.number(),
  /** The reason why the app is not up, or null. */
  why: z.string().nullable(),
  /** The app has ready pods, but cannot be reached through its Ingress. */
  isUnreachable: z.boolean().optional(),
  /** The app is not up yet, which is normal during a first start or an update. */
  isStarting: z.boolean().optional(),
  /** A pod is ready right now, but keeps restarting. */
  isCrashing: z.boolean().optional(),
  /** The pods of the previous version serve, but their replacements cannot run. */
  isUpdateStuck: z.boolean().optional(),
  /** The container restarts of the app's current pods. Absent if there are none. */
  restarts: z.number().optional(),
  /** How long the app has had no ready pod, estimated from its pods' timestamps. */
  downMs: z.number().optional(),
  /** The app's single point of failure. Null if the app runs on several machines, and absent if not evaluated. */
  risk: riskSchema.nullable().optional(),
  /** The URLs and ports at which clients reach the app, as untrusted text. */
  endpoints: endpointsSchema.optional(),
})
export type AppHealth = Inferred<typeof appSchema>

export const MISSING_IMAGES_MAX = 16
const linesSchema = z.array(z.string().max(8_192)).max(16)

export const appWarningsSchema = z.object({
  /** Warnings about running apps that are unreachable from outside, each with its cause and fix. */
  unanswered: linesSchema,
  /** Warnings about apps that would go down or become unreachable if one machine failed. */
  risks: linesSchema,
  /** The machines that lack images which a failover would need. Absent if there are none. */
  lackingImages: z.array(z.string().max(253)).max(MISSING_IMAGES_MAX).optional(),
  /** The machines under disk, memory or PID pressure. Absent if there are none. */
  pressures: linesSchema.optional(),
  /** The pods that recently ran out of memory, by machine. Absent if there are none. */
  oomKills: linesSchema.optional(),
  /** The claims with the failover annotation. Absent if there are none. */
  standbys: z.array(standbyStatusSchema).max(STANDBYS_MAX).optional(),
  /** How many volumes there are. */
  volumes: z.number(),
  /** The number of volumes with a backup, and the volumes with the oldest backups. Absent if there are none. */
  saved: z
    .object({
      count: z.number(),
      oldest: z.array(z.object({ claim: z.string().max(512), at: z.number() })).max(16),
    })
    .optional(),
  /** Counts the volumes that are backed up to another server and off site. `weakest` lists the least protected. */
  protection: z
    .object({
      count: z.number(),
      onOtherServer: z.number(),
      offSite: z.number(),
      weakest: z
        .array(
          z.object({
            claim: z.string().max(512),
            otherServer: z.string().max(253).nullable(),
            offSiteAt: z.number().nullable(),
          }),
        )
        .max(16),
    })
    .optional(),
})
export type AppWarnings = Inferred<typeof appWarningsSchema>

/** The response of `GET /v1/health`. */
export const healthSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  /** The machines that reported their health. */
  machines: z.array(machineSchema),
  /** The health of each app, or null if no server responds or the cluster does not run Kubernetes. */
  apps: z.array(appSchema).nullable(),
  /** Warnings about the apps. Absent if no server can provide them. */
  remarks: appWarningsSchema.optional(),
  /** The cluster's latest datastore backup. Its time (`at`) is null if no backup has been saved yet. */
  backup: z.object({ at: z.string().nullable() }).nullable(),
  /** Overdue or failed backups, each with the ID of the machine that reports it. Absent if there are none. */
  backupProblems: z.array(reportedProblemSchema.extend({ node: z.string() })).optional(),
})
export type ClusterHealth = Inferred<typeof healthSchema>

const DISK_NEARLY_FULL_RATIO = 0.9
/** Above this usage Linux reclaims memory constantly, and soon kills processes. */
const MEMORY_NEARLY_FULL_RATIO = 0.95
const HIGH_LOAD_PER_CORE = 2

export const percent = (ratio: number): string => `${Math.round(100 * ratio)} %`

export const isDiskNearlyFull = ({ used }: DiskHealth): boolean => used >= DISK_NEARLY_FULL_RATIO
export const isMemoryNearlyFull = ({ memory }: MachineHealth): boolean => memory >= MEMORY_NEARLY_FULL_RATIO
export const isCpuOverloaded = ({ load }: MachineHealth): boolean => load >= HIGH_LOAD_PER_CORE

/** Describes a machine's resource pressure in phrases that follow "the", such as `disk / is 96 % full`. */
export const describeOverloads = (machine: MachineHealth): string[] => [
  ...machine.disks.filter(isDiskNearlyFull).map(({ path, used }) => `disk ${path} is ${percent(used)} full`),
  ...(isMemoryNearlyFull(machine) ? [`memory is ${percent(machine.memory)} full`] : []),
  ...(isCpuOverloaded(machine) ? ['CPU is overloaded'] : []),
]

export const isAppUp = (app: AppHealth): boolean =>
  app.ready >= app.wanted && !isAppDown(app) && !app.isCrashing && !app.isUpdateStuck

/** Whether the app should be running, but cannot serve any client. */
export const isAppDown = ({ ready, wanted, isUnreachable }: AppHealth): boolean =>
  wanted > 0 && (ready === 0 || isUnreachable === true)

export const isSystemApp = ({ namespace }: Pick<AppHealth, 'namespace'>): boolean =>
  namespace === 'kube-system'

/** Separates the users' apps from those in kube-system. */
export function groupAppsByOwner({
  apps,
}: Pick<ClusterHealth, 'apps'>): Record<'userApps' | 'systemApps', AppHealth[]> | null {
  if (apps === null) return null
  return { userApps: apps.filter((app) => !isSystemApp(app)), systemApps: apps.filter(isSystemApp) }
}
