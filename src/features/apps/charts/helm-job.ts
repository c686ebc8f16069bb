/**
 * Follows the Job in which k3s runs Helm (helm-controller source: pkg/controllers/chart/chart.go). Only the release's
 * status shows success, because the Job also completes after a failed upgrade.
 */
import * as z from 'zod'
import { STATIC_CHARTS } from '../../../config/manifest/chart-manifest.ts'
import type { AppPod } from '../../../core/status/apps/workloads.ts'
import { nullOnStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import {
  type ApiRequester,
  namespacedObjectPath,
  patchObject,
  readObject,
} from '../../../host/distribution/kubernetes/objects.ts'
import {
  conditions,
  findCondition,
  metadataSchema,
  section,
  stringMap,
} from '../../../host/distribution/kubernetes/schemas.ts'
import { readPods } from '../../../host/observe/health/read-workloads.ts'
import type { ManifestCheck } from '../applier.ts'
import {
  CONFIG_HASH,
  firstRevisionName,
  type HelmChart,
  readRevisions,
  skippedInstallHooks,
} from './release.ts'

export type ChartProgress =
  | { readonly kind: 'deployed' }
  /** `isRunning` means that Helm is deploying a revision, and will report a failure after its own timeout. */
  | { readonly kind: 'pending'; readonly reason: string; readonly isRunning?: boolean }
  /** `message` is Helm's error, which may quote the values. */
  | { readonly kind: 'failed'; readonly message: string }

const PAUSED_ANNOTATION = 'muster.dev/paused'
const PAUSE_AFTER_FAILURES = 3
const RETRY_DELAY_MS = 60_000
const PAUSE_DURATION_MS = 10 * 60_000
/** The descriptions of a revision that was marked as failed after an interruption. The Helm job then repeats it. */
const INTERRUPTED_DESCRIPTION = /^(status forced|Preparing upgrade$|Initial install underway$)/
const MISSING_ARCHIVE_ERROR = new RegExp(`${STATIC_CHARTS}/\\S+ : 404`)

const NOT_STARTED: ChartProgress = { kind: 'pending', reason: 'k3s has not started the Helm job' }

const jobSchema = z.object({
  metadata: metadataSchema,
  status: section({ conditions }),
  spec: section({
    suspend: z.boolean().default(false),
    template: section({ metadata: section({ annotations: stringMap }), spec: z.unknown() }),
  }),
})
type Job = z.infer<typeof jobSchema>
type ChartCheck = Pick<ManifestCheck, 'api' | 'isLeader' | 'stalledMs'>

const isComplete = ({ status }: Job): boolean =>
  findCondition(status.conditions, 'Complete', 'True') !== undefined

const jobPath = (name: string): string =>
  namespacedObjectPath('/apis/batch/v1', 'jobs', { namespace: 'kube-system', name })

export async function chartProgress(chart: HelmChart, check: ChartCheck): Promise<ChartProgress> {
  const name = `helm-${chart.isDeleted ? 'delete' : 'install'}-${chart.name}`
  const job = await readObject(check.api, jobPath(name), jobSchema)

  if (chart.isDeleted) {
    const podLocation = job === null ? '' : formatPodLocation(await podsOf(check.api, job))
    return { kind: 'pending', reason: `Helm is uninstalling the release${podLocation}` }
  }
  if (job === null) return NOT_STARTED

  // Ignore a Job from an earlier version of the app. The current Job mounts values files that are named after the
  // current chart digest.
  if (!JSON.stringify(job.spec.template).includes(`"${chart.digest}-`)) {
    const podLocation = formatPodLocation(await podsOf(check.api, job))
    return podLocation === ''
      ? NOT_STARTED
      : { kind: 'pending', reason: `the previous Helm job has not finished${podLocation}` }
  }

  const configHash =
    job.spec.template.metadata.annotations[CONFIG_HASH]?.replace('SHA256=', '').slice(0, 63) ?? ''
  const revisions = await readRevisions(check.api, chart)
  // The revisions are sorted newest first. Those of the current Job have its configuration hash.
  const firstOlderIndex = revisions.findIndex((revision) => revision.hash !== configHash)
  const currentRevisions = firstOlderIndex < 0 ? revisions : revisions.slice(0, firstOlderIndex)

  if (currentRevisions[0]?.status === 'deployed') {
    const skippedHooks = await skippedInstallHooks(check.api, chart, currentRevisions[0])
    if (skippedHooks.length === 0) return { kind: 'deployed' }
    return {
      kind: 'failed',
      message: `the first installation failed, and Helm does not repeat its hooks (${skippedHooks.join(', ')}). To run them, remove the app and apply it again. To keep the release without them, delete the Secret ${chart.namespace}/${firstRevisionName(chart.name)}`,
    }
  }

  const failedRevisions = currentRevisions.filter(({ status }) => status === 'failed')
  if (check.isLeader) {
    await throttleRetries(
      job,
      currentRevisions[0]?.status === 'failed' && failedRevisions.length >= PAUSE_AFTER_FAILURES,
      check,
    )
  }

  const message = failedRevisions[0]?.content().info.description
  if (message !== undefined && !INTERRUPTED_DESCRIPTION.test(message)) return { kind: 'failed', message }
  return await podProgress(check.api, job, currentRevisions[0]?.status?.startsWith('pending') === true)
}

/**
 * Controls how often k3s retries a failing chart. After a failure that created a release revision, k3s starts a new Job
 * at once, which runs the hooks again, so muster suspends each new Job for PAUSE_DURATION_MS. After a failure that
 * created no revision, k3s never retries a completed Job, so muster deletes the Job after RETRY_DELAY_MS, and k3s
 * recreates it.
 */
async function throttleRetries(job: Job, isFailing: boolean, { api, stalledMs }: ChartCheck): Promise<void> {
  const { metadata, spec } = job
  if (isComplete(job)) {
    const path = `${jobPath(metadata.name)}?propagationPolicy=Background`
    if (stalledMs(`${metadata.uid} complete`) >= RETRY_DELAY_MS) {
      await nullOnStatus(404, api.request('DELETE', path))
    }
    return
  }

  // Each Job is suspended at most once. The annotation marks that, and such a Job is resumed after the pause.
  const shouldToggleSuspend =
    PAUSED_ANNOTATION in metadata.annotations
      ? spec.suspend && stalledMs(metadata.uid) >= PAUSE_DURATION_MS
      : isFailing && !spec.suspend
  const patch = {
    metadata: { annotations: { [PAUSED_ANNOTATION]: 'true' } },
    spec: { suspend: !spec.suspend },
  }
  if (shouldToggleSuspend) await nullOnStatus(409, patchObject(api, jobPath(metadata.name), job, patch))
}

const podsOf = (api: ApiRequester, { metadata }: Job): Promise<readonly AppPod[]> =>
  readPods(api, {
    namespace: 'kube-system',
    labelSelector: `batch.kubernetes.io/controller-uid=${metadata.uid}`,
  })

/** Names the first unfinished pod and its machine as a suffix for a message. It is empty if there is no such pod. */
export function formatPodLocation(pods: readonly AppPod[]): string {
  const pod = pods.find(({ isTerminated, machine }) => !isTerminated && machine !== null)
  return pod === undefined ? '' : ` (pod ${pod.name} on ${pod.machine})`
}

/** Finds what keeps the Job's pod from starting, or an error that creates no revision, such as a template error. */
async function podProgress(api: ApiRequester, job: Job, isDeploying: boolean): Promise<ChartProgress> {
  const pods = await podsOf(api, job)
  for (const pod of pods) {
    if (pod.isPending) {
      const reason = pod.sandboxError ?? pod.containerError?.reason ?? pod.failure
      if (reason) {
        return { kind: 'pending', reason: `the Helm job cannot start${formatPodLocation(pods)}: ${reason}` }
      }
      continue
    }

    const log = await api
      .request('GET', `${namespacedObjectPath('/api/v1', 'pods', pod)}/log?tailLines=200`)
      .catch(() => '')
    // The log is a shell trace, in which each command starts with a plus sign.
    const message = log
      .split(/^\++ /m)
      .filter((command) => /^helm (install|upgrade|repo add) /.test(command))
      .flatMap((command) => /^Error: (.*)/ms.exec(command)?.[1] ?? [])[0]

    if (MISSING_ARCHIVE_ERROR.test(message ?? '')) {
      return { kind: 'pending', reason: 'a server does not have the chart archive yet' }
    }
    if (message !== undefined && !/cluster unreachable/i.test(message)) {
      return { kind: 'failed', message: message.trim() }
    }
  }

  // The container of a pod on a dead machine keeps the state "running".
  const isRunning = isDeploying && pods.some(({ container, isReady }) => container !== null && isReady)
  return { kind: 'pending', reason: `the Helm job has not finished${formatPodLocation(pods)}`, isRunning }
}
