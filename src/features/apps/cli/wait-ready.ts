/** Implements `muster app apply --wait`. */

import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { cannotTellError, KEEP_WAITING, queryDaemon, waitFor } from '../../../cli/framework/query-daemon.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { durationText } from '../../../host/api/status-text.ts'
import { type Readiness, WORKLOAD_ROUTES } from '../api.ts'
import type { AppObject, AppReport } from '../app-report.ts'
import { isCustomResource } from '../app-report.ts'
import { judgeApp } from '../core/verdict.ts'
import { type AppOptions, sanitizeIndentedLine } from './app-options.ts'
import { formatAppObjects } from './deletions.ts'
import { concurrentChangeError } from './manifest-requests.ts'

const POLL_INTERVAL_MS = 2_000
/**
 * The number of consecutive polls in which the app must be ready. One poll is not enough, because a crashing container
 * without a readiness probe is briefly ready after each start.
 */
const STABLE_POLLS = 4

/** Waits until the app is ready, and returns its URLs. Each reason for waiting is printed once, when it appears. */
export async function waitUntilAppReady(
  { name, sha256 }: Pick<AppReport, 'name' | 'sha256'>,
  options: AppOptions,
  context: Context,
): Promise<readonly string[]> {
  const routes = context.connect(options).routes(WORKLOAD_ROUTES)
  const timeoutMs = parseDuration(options.timeout)
  const deadline = context.io.timeout(timeoutMs)
  const printedReasons = new Set<string>()
  let lastReadiness: Readiness | undefined
  let stablePolls = 0

  const check = async (app: Readiness | undefined): Promise<readonly string[] | typeof KEEP_WAITING> => {
    if (app !== undefined && app.sha256 !== sha256 && lastReadiness !== undefined) {
      throw concurrentChangeError(name)
    }
    if (app?.sha256 !== sha256) return KEEP_WAITING

    // A CronJob's failure can be older than this version, and its next run can be days away, so it is only reported.
    const { verdict, reasons } = judgeApp({ state: 'applied' }, app)
    const isInEffect = ['ready', 'unchecked', 'failing'].includes(verdict)
    const hasRestarted = app.restarts !== (lastReadiness ?? app).restarts
    stablePolls = isInEffect && !hasRestarted ? stablePolls + 1 : 0
    if (stablePolls === STABLE_POLLS) {
      for (const reason of reasons) context.printNote(`warning: ${reason}`)
      return app.urls
    }
    lastReadiness = app

    await printBlockers(
      app.blockers.filter(({ reason }) => !printedReasons.has(reason)),
      options,
      context,
    )
    for (const { reason } of app.blockers) printedReasons.add(reason)

    if (verdict === 'failed') {
      const [jobFailure] = reasons
      throw new CliError(
        'MUSTER_E_REFUSED',
        `${name} is applied, but a Job has failed: ${jobFailure}`,
        'correct the Job or delete it, and apply the app again',
        { name, reasons: [jobFailure] },
      )
    }
    return KEEP_WAITING
  }

  context.printNote(`Waiting for ${name} to become ready.`)
  return await waitFor({
    request: () => routes.readiness({ app: name }, deadline),
    intervalMs: POLL_INTERVAL_MS,
    check: ({ apps }) => check(apps[0]),
    stopSignal: deadline,
    onStop(lastError) {
      if (lastError !== null) throw cannotTellError(`${name} is ready`, lastError)
      throw notReadyError(name, lastReadiness, timeoutMs)
    },
  })
}

function notReadyError(name: string, lastReadiness: Readiness | undefined, timeoutMs: number): CliError {
  const { verdict, reasons: knownReasons } = judgeApp({ state: 'applied' }, lastReadiness)
  const reasons = verdict === 'unknown' ? ['no server reports its readiness'] : knownReasons
  return new CliError(
    'MUSTER_E_NOT_REACHED',
    `${name} is applied, but not ready after ${durationText(timeoutMs)}: ${reasons.join('; ') || 'it has not stayed ready for long enough'}`,
    'the version stays applied. Fix the cause and apply the app again, or watch it with `muster app list`',
    { name, reasons },
  )
}

/** Prints why an app's pods are not ready after its installation has failed, for example in a Helm hook. */
export async function explainFailure(name: string, options: AppOptions, context: Context): Promise<void> {
  const reply = await queryDaemon(() =>
    context.connect(options).routes(WORKLOAD_ROUTES).readiness({ app: name }),
  )
  // The caller reports the failure itself, so these details are optional.
  if (reply.kind === 'answered') await printBlockers(reply.value.apps[0]?.blockers ?? [], options, context)
}

async function printBlockers(
  blockers: Readiness['blockers'],
  options: AppOptions,
  context: Context,
): Promise<void> {
  const routes = context.connect(options).routes(WORKLOAD_ROUTES)
  for (const { reason, crashed } of blockers) {
    context.printNote(`not yet: ${reason}`)
    if (crashed === undefined) continue
    const lines = await routes
      .containerLog(crashed)
      .catch((error: unknown) => [`(no log: ${errorText(error)})`])
    for (const line of lines) context.io.stderr.write(`  | ${sanitizeIndentedLine(line)}\n`)
  }
}

export function readyLines(name: string, urls: readonly string[], objects: readonly AppObject[]): string[] {
  const customResources = objects.filter(isCustomResource)
  const uncheckedLines =
    customResources.length === 0
      ? []
      : [`Custom resources were not checked: ${formatAppObjects(customResources)}`]
  return [
    `${name} is ready${urls.length === 0 ? '' : ' at:'}`,
    ...urls.map((url) => `  ${url}`),
    ...uncheckedLines,
  ]
}
