/** Finds the Jobs that show whether a CronJob works. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { type ApiRequester, listObjects } from '../../host/distribution/kubernetes/objects.ts'
import {
  conditions,
  findCondition,
  listSchema,
  type Metadata,
  metadataSchema,
  section,
} from '../../host/distribution/kubernetes/schemas.ts'

const opaque = z.unknown().optional()
const podTemplate = section({
  spec: section({
    containers: listSchema(z.object({ image: opaque, command: opaque, args: opaque, env: opaque })),
  }),
})
const cronJobSchema = z.object({
  metadata: metadataSchema,
  spec: section({ jobTemplate: section({ spec: section({ template: podTemplate }) }) }),
})
const jobSchema = z.object({
  metadata: metadataSchema,
  spec: section({ template: podTemplate }),
  status: section({ conditions }),
})
type Job = z.infer<typeof jobSchema>

export interface CronJobRuns {
  readonly cronJob: Metadata
  /** Why the newest finished Job failed. Null if it succeeded, or if no Job has finished. */
  readonly failure: string | null
  /** The newest Job, if it is still running. */
  readonly running: Metadata | null
}

/** Ignores the Jobs of a CronJob's earlier versions, because their failure says nothing about the current version. */
export async function readCronJobRuns(api: ApiRequester): Promise<CronJobRuns[]> {
  const cronJobs = await listObjects(api, '/apis/batch/v1/cronjobs', cronJobSchema)
  if (cronJobs.length === 0) return []

  const jobs = await listObjects(api, '/apis/batch/v1/jobs', jobSchema)
  jobs.sort((a, b) => (b.metadata.creationTimestamp ?? 0) - (a.metadata.creationTimestamp ?? 0))

  return cronJobs.map(({ metadata, spec }) => {
    const currentJobs = jobs
      .filter((job) => belongsTo(job, metadata))
      .filter((job) => isDeepStrictEqual(job.spec.template, spec.jobTemplate.spec.template))
    const [newestJob] = currentJobs
    const newestFinishedJob = currentJobs.find(isFinished)
    return {
      cronJob: metadata,
      failure: newestFinishedJob === undefined ? null : findJobFailure(newestFinishedJob),
      running: newestJob === undefined || isFinished(newestJob) ? null : newestJob.metadata,
    }
  })
}

const belongsTo = ({ metadata }: Job, cronJob: Metadata): boolean =>
  metadata.namespace === cronJob.namespace &&
  metadata.ownerReferences.some(({ kind, name }) => kind === 'CronJob' && name === cronJob.name)

const isFinished = ({ status }: Job): boolean =>
  ['Complete', 'Failed'].some((type) => findCondition(status.conditions, type, 'True') !== undefined)

function findJobFailure({ metadata, status }: Job): string | null {
  const failedCondition = findCondition(status.conditions, 'Failed', 'True')
  return failedCondition === undefined
    ? null
    : `the Job ${metadata.name} has failed: ${failedCondition.message ?? 'no reason given'}`
}
