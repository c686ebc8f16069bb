/** Reports failed Jobs and failing CronJobs as problems. Every server watches, so that a new leader repeats no alert. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { isServer } from '../../../core/plan/plan.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import { writeDurably } from '../../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../../host/base/files/json.ts'
import type { FeatureContext } from '../../../host/daemon/feature.ts'
import { getLocalApiClient, runsControlPlane } from '../../../host/distribution/control-plane.ts'
import { readPods } from '../../../host/observe/health/read-workloads.ts'
import { REASON_LENGTH_MAX } from '../app-report.ts'
import { type JobFailure, readJobFailures } from './failures.ts'

const POLL_INTERVAL_MS = 15_000
const PROBLEMS_MAX = 16

const failuresSchema: z.ZodType<JobFailure[]> = z.array(
  z.object({
    kind: z.enum(['Job', 'CronJob']),
    namespace: z.string(),
    name: z.string(),
    reason: z.string(),
    isFinal: z.boolean(),
    job: z.string(),
  }),
)

export function watchJobs(context: FeatureContext): { problems(): HostProblem[]; stop(): void } {
  // The last findings hold while Kubernetes cannot be read, even after a reboot. Otherwise their alerts would be
  // resolved, and sent again.
  const path = join(context.config.stateDirectory, 'failed-jobs.json')
  let failures = readJsonFile(path, failuresSchema) ?? []

  async function readFailures(): Promise<JobFailure[]> {
    const { api, watchedList } = await getLocalApiClient(context)
    const found = await readJobFailures(watchedList, () => readPods(api, { labelSelector: 'job-name' }))
    return found
      .sort((a, b) => a.name.localeCompare(b.name))
      .slice(0, PROBLEMS_MAX)
      .map((failure) => ({
        ...failure,
        reason: context.withoutSecrets(failure.reason).slice(0, REASON_LENGTH_MAX),
      }))
  }

  async function update(): Promise<void> {
    const plan = context.driver.plan()
    const isWatching = plan !== null && isServer(plan, context.self)
    if (isWatching && !runsControlPlane(context)) return

    const previous = failures
    failures = isWatching ? await readFailures() : []
    if (!isDeepStrictEqual(failures, previous)) await writeDurably(path, JSON.stringify(failures))
  }

  const loop = new ControllerLoop({
    reconcile: () => update().then(() => POLL_INTERVAL_MS),
    onError(error, count) {
      context.log(count === 10 ? 'warn' : 'debug', 'apps.not-read', { message: errorText(error) })
      return POLL_INTERVAL_MS
    },
    isCoalesced: true,
  })
  return { problems: () => failures.map(jobProblem), stop: () => void loop.stop() }
}

export function jobProblem({ kind, namespace, name, reason, isFinal, job }: JobFailure): HostProblem {
  const kubectl = `kubectl -n ${namespace}`
  const logHint = `fix the cause, which \`${kubectl} logs job/${job}\` shows if the pod has run and still exists`
  if (kind === 'Job') {
    return {
      code: `app.job-failed.${namespace}/${name}`,
      message: `the Job ${namespace}/${name} has failed: ${reason}`,
      hint: `${logHint}. Then run \`${kubectl} delete job ${name}\`, and apply its manifest to run it again`,
    }
  }

  const nextStep = isFinal
    ? `wait for its next run, or run \`${kubectl} create job --from=cronjob/${name} ${job.slice(0, 57)}-again\``
    : `run \`${kubectl} delete job ${job}\` if that run is still stuck`
  return {
    code: `app.cronjob-failing.${namespace}/${name}`,
    message: `the CronJob ${namespace}/${name} fails: ${reason}`,
    hint: `${logHint}. Then ${nextStep}`,
  }
}
