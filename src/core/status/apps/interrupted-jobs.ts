/** Names the Jobs that have failed after losing a pod, which is how a drain ends a Job that has no retries left. */
import { type AppPod, fullName, workloadKey } from './workloads.ts'

const LISTED_JOBS_MAX = 8

export interface AppJob {
  readonly namespace: string
  readonly name: string
  readonly createdAt: number
  /** The name of the CronJob that created the Job, or null. */
  readonly cronJob: string | null
  /** The number of pods that the Job counts as failed. */
  readonly failedPods: number
  readonly isOutOfRetries: boolean
  /** With `restartPolicy: Never`, Kubernetes keeps a pod that fails by itself. Otherwise it deletes that pod too. */
  readonly keepsFailedPods: boolean
}

/** Returns one line for each such Job, newest first. A CronJob's earlier runs are omitted. */
export function listInterruptedJobs(jobs: readonly AppJob[], pods: readonly AppPod[]): string[] {
  const podsByOwner = Map.groupBy(pods, ({ owner }) => owner)

  // A failed pod that no longer exists was deleted, because Kubernetes would otherwise have kept it.
  const hasLostPod = (job: AppJob): boolean => {
    const jobPods = podsByOwner.get(workloadKey({ ...job, kind: 'Job' })) ?? []
    return (
      job.keepsFailedPods &&
      jobPods.filter(({ isTerminating: isLeaving }) => !isLeaving).length < job.failedPods
    )
  }

  const hasLaterRun = ({ namespace, cronJob, createdAt }: AppJob): boolean =>
    cronJob !== null &&
    jobs.some(
      (other) => other.namespace === namespace && other.cronJob === cronJob && other.createdAt > createdAt,
    )

  return jobs
    .filter((job) => job.isOutOfRetries && hasLostPod(job) && !hasLaterRun(job))
    .sort((a, b) => b.createdAt - a.createdAt)
    .slice(0, LISTED_JOBS_MAX)
    .map(
      (job) =>
        `${fullName(job)} has no retries left, and lost a pod to a drain or a deletion. To run it again, ${rerunHint(job)}`,
    )
}

function rerunHint({ namespace, name, cronJob, createdAt }: AppJob): string {
  if (cronJob === null) {
    return `run \`kubectl -n ${namespace} delete job ${name}\`, and apply its manifest again`
  }
  return `wait for its next run, or run \`kubectl -n ${namespace} create job --from=cronjob/${cronJob} ${cronJob}-${Math.floor(createdAt / 1_000)}\``
}
