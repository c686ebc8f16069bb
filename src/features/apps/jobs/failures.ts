/** Finds the Jobs that have failed and the CronJobs that fail, for the status and for the readiness of apps. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { type AppPod, workloadKey } from '../../../core/status/apps/workloads.ts'
import type { ObjectName } from '../../../host/distribution/kubernetes/objects.ts'
import {
  conditions,
  findCondition,
  listSchema,
  metadataSchema,
  section,
  text,
} from '../../../host/distribution/kubernetes/schemas.ts'
import type { ListCollection } from '../../../host/distribution/kubernetes/watched-lists.ts'

const opaque = z.unknown().optional()
const podTemplate = section({
  spec: section({
    restartPolicy: text,
    containers: listSchema(z.object({ image: opaque, command: opaque, args: opaque, env: opaque })),
  }),
})
const cronJobSchema = z.object({
  metadata: metadataSchema,
  spec: section({
    suspend: z.boolean().nullish(),
    jobTemplate: section({ spec: section({ template: podTemplate }) }),
  }),
})
const jobSchema = z.object({
  metadata: metadataSchema,
  spec: section({ template: podTemplate }),
  status: section({ conditions, failed: z.number().default(0) }),
})
type Job = z.infer<typeof jobSchema>

export interface JobFailure extends ObjectName {
  readonly kind: 'Job' | 'CronJob'
  readonly reason: string
  /** False if the CronJob's newest Job has not ended, but its pod cannot run. */
  readonly isFinal: boolean
  /** The name of the Job whose log shows the cause. */
  readonly job: string
}

/** @param readPods is called only if a Job has failed, or a CronJob is running */
export async function readJobFailures(
  list: ListCollection,
  readPods: () => Promise<readonly AppPod[]>,
): Promise<JobFailure[]> {
  const cronJobs = await list('/apis/batch/v1/cronjobs', cronJobSchema)
  const jobs = (await list('/apis/batch/v1/jobs', jobSchema)).toSorted(
    (a, b) => (b.metadata.creationTimestamp ?? 0) - (a.metadata.creationTimestamp ?? 0),
  )

  // k3s repeats its Helm jobs, and the state of the chart's app reports their errors.
  const singleJobs = jobs.filter((job) => ownerOf(job, 'CronJob') === undefined && !ownerOf(job, 'HelmChart'))
  const candidates = [
    ...singleJobs.filter(failureOf).map((job) => ({ kind: 'Job' as const, owner: job.metadata, job })),
    ...cronJobs.flatMap((cronJob) =>
      decidingRuns(cronJob, jobs).map((job) => ({ kind: 'CronJob' as const, owner: cronJob.metadata, job })),
    ),
  ]
  const podsByOwner = Map.groupBy(candidates.length === 0 ? [] : await readPods(), ({ owner }) => owner)

  return candidates.flatMap(({ kind, owner: { namespace, name }, job }): JobFailure | [] => {
    const pods = podsByOwner.get(workloadKey({ ...job.metadata, kind: 'Job' })) ?? []
    const isFinal = failureOf(job) !== undefined
    const cause = isFinal ? failureText(job, pods) : podError(pods)
    if (cause === undefined) return []

    const reason = kind === 'CronJob' && isFinal ? `the Job ${job.metadata.name} has failed: ${cause}` : cause
    return { kind, namespace, name, reason, isFinal, job: job.metadata.name }
  })
}

const ownerOf = ({ metadata }: Job, kind: string): string | undefined =>
  metadata.ownerReferences.find((owner) => owner.kind === kind)?.name

const failureOf = ({ status }: Job) => findCondition(status.conditions, 'Failed', 'True')

const isFinished = (job: Job): boolean =>
  (failureOf(job) ?? findCondition(job.status.conditions, 'Complete', 'True')) !== undefined

/**
 * Returns the newest finished run if it has failed, or else a run in progress. The runs of a CronJob's earlier versions
 * say nothing about the current version.
 */
function decidingRuns({ metadata, spec }: z.infer<typeof cronJobSchema>, jobs: readonly Job[]): Job[] {
  if (spec.suspend) return []
  const runs = jobs
    .filter(
      (job) => job.metadata.namespace === metadata.namespace && ownerOf(job, 'CronJob') === metadata.name,
    )
    .filter((job) => isDeepStrictEqual(job.spec.template, spec.jobTemplate.spec.template))

  const newestFinished = runs.find(isFinished)
  if (newestFinished !== undefined && failureOf(newestFinished)) return [newestFinished]
  return runs.slice(0, 1).filter((job) => !isFinished(job))
}

const podError = (pods: readonly AppPod[]): string | undefined =>
  pods.flatMap((pod) => pod.containerError?.reason ?? pod.sandboxError ?? pod.failure ?? [])[0]

function failureText(job: Job, pods: readonly AppPod[]): string {
  const failure = failureOf(job)
  // With `restartPolicy: Never`, Kubernetes keeps a pod that fails by itself. A missing pod was therefore deleted.
  const hasLostPod =
    failure?.reason === 'BackoffLimitExceeded' &&
    job.spec.template.spec.restartPolicy === 'Never' &&
    pods.filter(({ isTerminating }) => !isTerminating).length < job.status.failed
  if (hasLostPod) return 'it has no retries left, and lost a pod to a drain or a deletion'
  return failure?.message ?? 'no reason given'
}
