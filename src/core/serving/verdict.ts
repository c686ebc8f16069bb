/** Compares the serving checks after a change with their baseline. Only what worked before has to work again. */
import * as z from 'zod'
import type { ServingResult } from './state.ts'

/** Causes come before their effects, because only the first failure is reported. */
export const CHECKS = ['pod', 'service', 'cross-node', 'dns', 'ingress', 'lan', 'workloads'] as const
export type Check = (typeof CHECKS)[number]

/** These need the test pod. */
export const POD_CHECKS: readonly Check[] = ['pod', 'service', 'cross-node', 'dns']

/** The Node annotation in which the owner lists checks to skip, separated by commas, or `all`. */
export const SKIP_ANNOTATION = 'muster.dev/skip-checks'

export const isWaived = (annotation: string, check: Check): boolean =>
  annotation
    .split(/[\s,]+/)
    .some((word) => word === check || word === 'all' || (word === 'pod' && POD_CHECKS.includes(check)))

/** `skipped`: the check does not apply. `unknown`: it applies or may apply, but has no result. */
const outcomeSchema = z.object({
  state: z.enum(['passed', 'failed', 'skipped', 'unknown']),
  reason: z.string(),
})
export type Outcome = z.infer<typeof outcomeSchema>
export type Outcomes = Readonly<Record<Check, Outcome>>

export const PASSED: Outcome = { state: 'passed', reason: '' }
export const failed = (reason: string): Outcome => ({ state: 'failed', reason })
export const skipped = (reason: string): Outcome => ({ state: 'skipped', reason })
export const unknown = (reason: string): Outcome => ({ state: 'unknown', reason })

export const mapChecks = (outcomeOf: (check: Check) => Outcome): Outcomes =>
  Object.fromEntries(CHECKS.map((check) => [check, outcomeOf(check)])) as Outcomes

/** The previous image's muster writes the baseline, so it may name more or fewer checks than this release has. */
export const baselineSchema = z.object({
  change: z.string(),
  image: z.string().nullable(),
  outcomes: z.record(z.string(), outcomeSchema),
  workloads: z.array(z.object({ owner: z.string(), isSlow: z.boolean() })),
})
export type Baseline = z.infer<typeof baselineSchema>

export const outcomeBefore = (baseline: Baseline | null, check: Check): Outcome =>
  baseline?.outcomes[check] ?? unknown('no baseline was recorded')

/**
 * A check whose earlier result is unknown has to pass, because its failure may be new.
 * @param optional the checks that remain unknown instead
 */
export const compare = (
  baseline: Baseline | null,
  outcomes: Outcomes,
  optional: readonly Check[],
): Outcomes =>
  mapChecks((check) => {
    const [before, after] = [outcomeBefore(baseline, check), outcomes[check]]
    if (after.state === 'passed') return after
    if (before.state === 'failed') return skipped('failed before the change too')
    if (before.state === 'skipped') return before
    if (after.state === 'skipped') return after
    if (before.state === 'passed') return failed(after.reason)
    return optional.includes(check)
      ? unknown(`unknown before the change: ${before.reason}`)
      : failed(`${after.reason}; its result before the change is unknown`)
  })

export const failurePrefix = (check: Check): string => `the ${check} check fails`

export function summarize(outcomes: Outcomes): Omit<ServingResult, 'isOverdue'> {
  const first = CHECKS.find((check) => outcomes[check].state === 'failed')
  const left = CHECKS.filter((check) => ['skipped', 'unknown'].includes(outcomes[check].state))
  const groups = [...new Set(left.map((check) => outcomes[check].reason))].map((reason) => {
    const checks = left.filter((check) => outcomes[check].reason === reason)
    return `${checks.length === CHECKS.length ? 'all' : checks.join(', ')} (${reason})`
  })
  return {
    failure: first === undefined ? null : `${failurePrefix(first)}: ${outcomes[first].reason}`,
    skipped: groups.join('; ') || null,
  }
}

/** A long-running pod that is on this machine, or that no machine has been found for. */
export const workloadPodSchema = z.object({
  /** The namespace and name of its controller, or of the pod itself. */
  owner: z.string().max(600),
  isScheduled: z.boolean(),
  isReady: z.boolean(),
  /** The ID of one running container. */
  container: z.string().max(128).nullable(),
  /** From the start of its containers to their readiness, by the kubelet's clock. */
  startupMs: z.number(),
  reason: z.string().max(300),
})
export type WorkloadPod = z.infer<typeof workloadPodSchema>

/** After a boot Kubernetes still reports the previous boot's pods as ready. Only a container with a process counts. */
export const withoutStaleStatus = (pod: WorkloadPod, running: ReadonlyMap<string, unknown>): WorkloadPod =>
  pod.container === null || running.has(pod.container)
    ? pod
    : { ...pod, isReady: false, container: null, reason: 'its container is not running' }

/** The workloads that have to come back. One that needed over half of the deadline to start only has to run. */
export function readyWorkloads(pods: readonly WorkloadPod[], deadlineMs: number): Baseline['workloads'] {
  return [...new Set(pods.map(({ owner }) => owner))].flatMap((owner) => {
    const own = pods.filter((pod) => pod.owner === owner)
    const isSlow = own.some(({ startupMs }) => startupMs > deadlineMs / 2)
    return own.every(({ isReady }) => isReady) ? [{ owner, isSlow }] : []
  })
}

/**
 * A workload that was deleted, or has moved to another machine, has no pod in `pods` and is not awaited.
 * @param workloads null if it is unknown which were ready, so that all are awaited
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
