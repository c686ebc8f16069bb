/** Compares a machine's pod and network checks before and after a change. Only what worked before has to work again. */
import * as z from 'zod'
import type { AppPod } from '../status/apps/workloads.ts'
import type { ServingResult } from './types.ts'

/**
 * The checks that a machine can run and expose pods. Only the first failure is reported, so the most basic checks come
 * first, as they are the likeliest root cause.
 */
export const SERVING_CHECKS = [
  'pod',
  'service',
  'cross-node',
  'packet-size',
  'dns',
  'ingress',
  'lan',
  'same-node',
  'inbound',
  'egress',
  'volumes',
  'system',
  'workloads',
] as const
export type ServingCheck = (typeof SERVING_CHECKS)[number]

/** The checks that need a running test pod on the machine. */
export const POD_CHECKS: readonly ServingCheck[] = [
  'pod',
  'service',
  'cross-node',
  'packet-size',
  'dns',
  'same-node',
  'inbound',
  'egress',
]

/** The checks that an owner's firewall, network policy or read-only volume may fail on purpose. */
export const POLICY_CHECKS: readonly ServingCheck[] = ['same-node', 'inbound', 'egress', 'volumes']

/** The Node annotation in which an operator lists checks to skip, separated by commas, or `all`. */
export const SKIP_ANNOTATION = 'muster.dev/skip-checks'

export const isWaived = (annotation: string, check: ServingCheck): boolean =>
  annotation
    .split(/[\s,]+/)
    .some((entry) => entry === check || entry === 'all' || (entry === 'pod' && POD_CHECKS.includes(check)))

/** The result of a check. `skipped` means that it does not apply, and `unknown` that no result could be obtained. */
const outcomeSchema = z.object({
  state: z.enum(['passed', 'failed', 'skipped', 'unknown']),
  reason: z.string(),
})
export type CheckOutcome = z.infer<typeof outcomeSchema>
export type CheckOutcomes = Readonly<Record<ServingCheck, CheckOutcome>>

export const PASSED: CheckOutcome = { state: 'passed', reason: '' }
export const failedOutcome = (reason: string): CheckOutcome => ({ state: 'failed', reason })
export const skippedOutcome = (reason: string): CheckOutcome => ({ state: 'skipped', reason })
export const unknownOutcome = (reason: string): CheckOutcome => ({ state: 'unknown', reason })

export const mapChecks = (outcomeOf: (check: ServingCheck) => CheckOutcome): CheckOutcomes =>
  Object.fromEntries(SERVING_CHECKS.map((check) => [check, outcomeOf(check)])) as CheckOutcomes

/**
 * The check results from before a change. Any check names are accepted, because after an OS upgrade the results come
 * from the muster release in the previous image.
 */
export const baselineSchema = z.object({
  change: z.string(),
  image: z.string().nullable(),
  outcomes: z.record(z.string(), outcomeSchema),
  workloads: z.array(z.object({ owner: z.string(), isSlow: z.boolean() })),
  /** What the operating system provided for apps. muster 0.4.0 does not record it. */
  prerequisites: z.record(z.string(), z.boolean()).optional(),
})
export type Baseline = z.infer<typeof baselineSchema>

export function outcomeBefore(baseline: Baseline | null, check: ServingCheck): CheckOutcome {
  if (baseline === null) return unknownOutcome('no baseline was recorded')
  // muster 0.4.0 has fewer checks. A pod network that worked must carry full-size packets, but an owner may have blocked
  // egress or made a volume read-only on purpose.
  const substitute = check === 'packet-size' ? baseline.outcomes.dns : undefined
  return baseline.outcomes[check] ?? substitute ?? skippedOutcome('the previous muster lacks this check')
}

/**
 * Compares a machine's pod and network checks before and after an update, and ignores checks that already failed
 * before. A check that has no earlier result must pass, unless it is listed in `optional`.
 */
export const compareWithBaseline = (
  baseline: Baseline | null,
  outcomes: CheckOutcomes,
  optional: readonly ServingCheck[],
): CheckOutcomes =>
  mapChecks((check) => {
    const before = outcomeBefore(baseline, check)
    const after = outcomes[check]

    if (after.state === 'passed') return after
    if (before.state === 'failed') {
      return skippedOutcome(`failed before the change too${formatCauseSuffix(check, before)}`)
    }
    if (before.state === 'skipped') return before
    if (after.state === 'skipped') return after
    if (before.state === 'passed') return failedOutcome(after.reason)
    return optional.includes(check)
      ? unknownOutcome(`unknown before the change: ${before.reason}`)
      : failedOutcome(`${after.reason}; its result before the change is unknown`)
  })

/** The length of a quoted cause, which leaves room in the report for the names of all skipped checks. */
const CAUSE_LENGTH_MAX = 170

/** Says why no test pod ran, for example because an admission policy refused it. Most other checks depend on that pod. */
const formatCauseSuffix = (check: ServingCheck, { reason }: CheckOutcome): string =>
  check === 'pod' ? `: ${reason.slice(-CAUSE_LENGTH_MAX)}` : ''

const PREREQUISITES = {
  address: 'an IPv4 address on a LAN, because of the change or because the DHCP server is down',
  gateway: 'a default gateway, because of the change or because the router is down',
  nameServer: 'a name server in /etc/resolv.conf, because of the change or because the DHCP server is down',
  certificates: 'the CA certificates that image pulls need',
  bridgeFilter: 'net.bridge.bridge-nf-call-iptables=1, which Services between its pods need',
  storage: 'a writable directory for new volumes',
}
export type Prerequisite = keyof typeof PREREQUISITES

/** Fails if the operating system no longer provides something for apps that it provided before the change. */
export function comparePrerequisites(
  before: Baseline['prerequisites'],
  after: Record<string, boolean>,
): CheckOutcome {
  const lostPrerequisite = Object.entries(PREREQUISITES).find(([name]) => before?.[name] && !after[name])
  return lostPrerequisite === undefined
    ? PASSED
    : failedOutcome(`the machine no longer has ${lostPrerequisite[1]}`)
}

export const failurePrefix = (check: ServingCheck): string => `the ${check} check fails`

export function summarizeOutcomes(outcomes: CheckOutcomes): Omit<ServingResult, 'isOverdue'> {
  const firstFailed = SERVING_CHECKS.find((check) => outcomes[check].state === 'failed')
  const inconclusive = SERVING_CHECKS.filter((check) =>
    ['skipped', 'unknown'].includes(outcomes[check].state),
  )
  const skippedGroups = [...new Set(inconclusive.map((check) => outcomes[check].reason))].map((reason) => {
    const checks = inconclusive.filter((check) => outcomes[check].reason === reason)
    return `${checks.length === SERVING_CHECKS.length ? 'all' : checks.join(', ')} (${reason})`
  })

  return {
    failure:
      firstFailed === undefined ? null : `${failurePrefix(firstFailed)}: ${outcomes[firstFailed].reason}`,
    skipped: skippedGroups.join('; ') || null,
  }
}

/** A long-running pod that is either on this machine or not scheduled yet. */
export const workloadPodSchema = z.object({
  /** The namespace and name of the pod's controller, or of the pod itself if it has none. */
  owner: z.string().max(600),
  isScheduled: z.boolean(),
  isReady: z.boolean(),
  /** The ID of any running container of the pod, or null if none is running. */
  container: z.string().max(128).nullable(),
  /** The time from the start of the pod's containers until they were ready, by the kubelet's clock. */
  startupMs: z.number(),
  reason: z.string().max(300),
})
export type WorkloadPod = z.infer<typeof workloadPodSchema>

export function asWorkloadPod(pod: AppPod): WorkloadPod {
  const { isReady, container, startupMs } = pod
  const error = pod.sandboxError ?? pod.containerError?.reason ?? pod.failure
  const waitReason =
    container === null ? (pod.mountError ?? 'it has not started') : 'its readiness probe has not passed'

  const owner = `${pod.namespace}/${pod.parent ?? pod.name}`
  const reason = (error ?? waitReason).slice(0, 300)
  return { owner, isScheduled: pod.machine !== null, isReady, container, startupMs, reason }
}

/**
 * Marks a pod as not ready if its container is not running, because Kubernetes reports outdated readiness after a boot.
 */
export const withoutStaleStatus = (
  pod: WorkloadPod,
  runningContainers: ReadonlyMap<string, unknown>,
): WorkloadPod =>
  pod.container === null || runningContainers.has(pod.container)
    ? pod
    : { ...pod, isReady: false, container: null, reason: 'its container is not running' }

/**
 * Returns the workloads that are ready now, and so must be ready again after a change. A workload that took more than
 * half of `deadlineMs` to start is marked as slow, and only has to be running again.
 */
export function readyWorkloads(pods: readonly WorkloadPod[], deadlineMs: number): Baseline['workloads'] {
  return [...new Set(pods.map(({ owner }) => owner))].flatMap((owner) => {
    const ownerPods = pods.filter((pod) => pod.owner === owner)
    const isSlow = ownerPods.some(({ startupMs }) => startupMs > deadlineMs / 2)
    return ownerPods.every(({ isReady }) => isReady) ? [{ owner, isSlow }] : []
  })
}

/**
 * Returns the pods that have not recovered after a change. Workloads that were deleted or moved away are ignored.
 * @param workloads those that were ready before the change, or null if unknown, in which case all pods must be ready
 */
export const awaitedPods = (
  workloads: Baseline['workloads'] | null,
  pods: readonly WorkloadPod[],
): WorkloadPod[] =>
  workloads === null
    ? pods.filter(({ isReady }) => !isReady)
    : workloads.flatMap(({ owner, isSlow }) =>
        pods.filter((pod) => pod.owner === owner && (isSlow ? pod.container === null : !pod.isReady)),
      )
