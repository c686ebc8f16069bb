/**
 * Defines the health reports about machines and apps, which members request from each other on demand, and summarises
 * them for display.
 */
import * as z from 'zod'
import type { Inferred } from '../base/inferred.ts'
import { joinNames } from '../base/join-names.ts'
import type { StatusDocument, StatusProblem } from './status.ts'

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

export const backupProblemSchema = z.object({
  code: z.string(),
  severity: z.enum(['info', 'warning', 'error']),
  message: z.string(),
  hint: z.string(),
})

export const MACHINE_PROBLEMS_MAX = 8
/** The problems that only the machine itself can find. Releases up to 0.7.0 report none. */
export const machineProblemsSchema = z
  .array(backupProblemSchema.extend({ since: z.iso.datetime() }))
  .max(MACHINE_PROBLEMS_MAX)
  .readonly()
  .optional()

const machineSchema = z.object({
  id: z.string(),
  /** The one-minute load average divided by the number of cores. */
  load: z.number(),
  memory: z.number(),
  disks: z.array(diskSchema),
  /** The usage of the file system with the container images. Absent without one, and in releases up to 0.8.0. */
  imageDiskUsed: z.number().optional(),
  heavyPods: heavyPodsSchema.optional(),
  problems: machineProblemsSchema,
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
  /** The container restarts of the app's current pods. Absent if there are none. */
  restarts: z.number().optional(),
  /** How long the app has had no ready pod, estimated from its pods' timestamps. */
  downMs: z.number().optional(),
  /** The app's single point of failure. Null if the app runs on several machines, and absent if not evaluated. */
  risk: riskSchema.nullable().optional(),
  /** The URLs and ports at which clients reach the app, as untrusted text. Daemons up to 0.3.0 report none. */
  endpoints: endpointsSchema.optional(),
})
export type AppHealth = Inferred<typeof appSchema>

export const MISSING_IMAGES_MAX = 16
const linesSchema = z.array(z.string().max(8_192)).max(16)

export const appWarningsSchema = z.object({
  /** Warnings about running apps that are unreachable from outside, each with its cause and fix. */
  unanswered: linesSchema,
  /** Warnings about apps that would go down if one machine failed. */
  risks: linesSchema,
  /** The machines that lack images which a failover would need. Absent if there are none. */
  lackingImages: z.array(z.string().max(253)).max(MISSING_IMAGES_MAX).optional(),
  /** The machines under disk, memory or PID pressure. Absent if there are none. */
  pressures: linesSchema.optional(),
  /** The pods that recently ran out of memory, by machine. Absent if there are none. */
  oomKills: linesSchema.optional(),
  /** The Jobs that have failed after losing a pod. Absent if there are none, and in releases up to 0.8.0. */
  interruptedJobs: linesSchema.optional(),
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

export const BACKUP_PROBLEMS_MAX = 8

/** The response of `GET /v1/health`. */
export const healthSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  /** The machines that reported their health. Machines with an older muster release do not report it. */
  machines: z.array(machineSchema),
  /** The health of each app, or null if no server responds or the cluster does not run Kubernetes. */
  apps: z.array(appSchema).nullable(),
  /** Warnings about the apps. Absent if no server can provide them. */
  remarks: appWarningsSchema.optional(),
  /** The cluster's latest datastore backup. Its time (`at`) is null if no backup has been saved yet. */
  backup: z.object({ at: z.string().nullable() }).nullable(),
  /** Overdue or failed backups, which the status shows only on the server that makes them. Absent if there are none. */
  backupProblems: z.array(backupProblemSchema).optional(),
})
export type ClusterHealth = Inferred<typeof healthSchema>

const MACHINE_PROBLEM_PATTERN =
  /^(config\.file-unusable|disk\.(filling|noexec)|firewall\.blocks|network\.(duplicate-address|policy-route))$/

export const isMachineLocalProblem = ({ code, severity }: StatusProblem): boolean =>
  severity !== 'info' && MACHINE_PROBLEM_PATTERN.test(code)

/** Returns the problems in the health reports of the other machines, each with its machine's name. */
export const problemsOfOtherMachines = (
  { self, nodes }: StatusDocument,
  health: ClusterHealth | null,
): StatusProblem[] =>
  (health?.machines ?? []).flatMap(({ id, problems = [] }) => {
    const name = nodes.find((node) => node.id === id)?.name
    if (name === undefined || id === self.id) return []
    return problems.map((problem) => ({
      ...problem,
      message: `${name}: ${problem.message}`,
      hint: `on ${name}: ${problem.hint}`,
    }))
  })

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

/** Returns one line for each pod that overloads a machine. */
export const heavyPodLines = ({ nodes }: StatusDocument, { machines }: ClusterHealth): string[] =>
  machines.flatMap(({ id, heavyPods: { cpu, memory, logs } = {} }) =>
    [
      cpu ? `${cpu.pod} uses ${cpu.amount.toFixed(1)} CPU cores` : [],
      memory ? `${memory.pod} uses ${Math.round(memory.amount / 2 ** 20)} MiB of memory` : [],
      logs ? `${logs.pod} writes ${Math.round(logs.amount / 2 ** 20)} MiB of logs per second` : [],
    ]
      .flat()
      .map((text) => `${nodes.find((node) => node.id === id)?.name ?? id}: ${text}`),
  )

export const isAppUp = (app: AppHealth): boolean =>
  app.ready >= app.wanted && !isAppDown(app) && !app.isCrashing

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

export interface HealthVerdict {
  readonly tone: 'good' | 'warn' | 'bad'
  /** A plain-language summary of the cluster's health, for non-technical readers. */
  readonly text: string
}

/** Summarises the cluster's health. The summary includes app names only if `mayNameApps` is true. */
export function summarizeHealth(
  status: StatusDocument,
  health: ClusterHealth | null,
  mayNameApps: boolean,
): HealthVerdict {
  const { cluster, nodes } = status
  if (cluster.state === 'discovering' || cluster.state === 'founding') {
    const summary = cluster.id === null ? 'There is no cluster yet' : 'This machine is not in its cluster yet'
    return { tone: 'warn', text: `${summary}: ${nodes.length} of ${cluster.expect} machines were found.` }
  }
  if (cluster.state === 'conflict') {
    return { tone: 'bad', text: 'Two clusters are in conflict: an operator has to decide.' }
  }
  if (status.restore !== undefined) {
    const text = `A restore is under way: waiting for ${joinNames(status.restore.waitsFor)}.`
    return { tone: cluster.state === 'degraded' ? 'bad' : 'warn', text }
  }

  const apps = health && groupAppsByOwner(health)
  const unreachable = unreachableText(status)
  const degradedApps = apps?.userApps.filter((app) => !isAppUp(app)) ?? []
  if (apps !== null && degradedApps.length > 0) {
    const isAnyAppDown = degradedApps.some(isAppDown)
    const count = `${degradedApps.length} of ${apps.userApps.length} apps ${degradedApps.length === 1 ? 'is' : 'are'}`
    const names = mayNameApps ? `: ${joinNames(degradedApps.map(({ name }) => name))}` : ''
    const text = `${count} not ${isAnyAppDown ? 'up' : 'fully up'}${names}.${unreachable === null ? '' : ` ${unreachable}.`}`
    return { tone: isAnyAppDown ? 'bad' : 'warn', text }
  }

  const hasUserApps = apps !== null && apps.userApps.length > 0
  const error = unreachable ?? clusterErrorText(status) ?? kubernetesError(apps?.systemApps ?? [])
  if (error !== null) {
    // Do not capitalise a sentence that starts with a machine name.
    const standaloneError = error === unreachable ? error : capitalise(error)
    return { tone: 'bad', text: hasUserApps ? `All apps are up, but ${error}.` : `${standaloneError}.` }
  }

  if ((health?.remarks?.unanswered.length ?? 0) > 0) {
    return { tone: 'warn', text: 'The cluster works, but apps may not answer from outside.' }
  }

  const summary = apps === null ? 'The cluster works' : 'Everything works'
  const warning = describePressure(status, health) ?? warningText(status)
  return warning === null
    ? { tone: 'good', text: `${summary}.` }
    : { tone: 'warn', text: `${summary}, but ${warning}.` }
}

function unreachableText({ nodes }: StatusDocument): string | null {
  const names = nodes.filter(({ role, alive }) => role !== 'pending' && !alive).map(({ name }) => name)
  return names.length === 0 ? null : `${joinNames(names)} ${names.length === 1 ? 'does' : 'do'} not answer`
}

function clusterErrorText({ cluster, problems }: StatusDocument): string | null {
  if (cluster.state !== 'degraded' && problems.every(({ severity }) => severity !== 'error')) return null
  return cluster.leader === null ? 'too few servers are reachable to change anything' : 'something is broken'
}

function kubernetesError(systemApps: readonly AppHealth[]): string | null {
  const downNames = systemApps.filter(isAppDown).map(({ name }) => name)
  return downNames.length === 0 ? null : `part of Kubernetes itself is down: ${joinNames(downNames)}`
}

function describePressure({ nodes }: StatusDocument, health: ClusterHealth | null): string | null {
  for (const machine of health?.machines ?? []) {
    const name = nodes.find(({ id }) => id === machine.id)?.name
    const [pressure] = describeOverloads(machine)
    if (name !== undefined && pressure !== undefined) return `on ${name} the ${pressure}`
  }
  return health?.remarks?.pressures ? 'Kubernetes keeps new pods off a machine that is under pressure' : null
}

const warningText = ({ problems }: StatusDocument): string | null =>
  problems.some(({ severity }) => severity === 'warning') ? 'something needs attention' : null

const capitalise = (text: string): string => `${text.slice(0, 1).toUpperCase()}${text.slice(1)}`
