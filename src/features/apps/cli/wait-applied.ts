/** Waits until Kubernetes has applied or refused a manifest. */

import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { cannotTellError, KEEP_WAITING, waitFor } from '../../../cli/framework/query-daemon.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { durationText } from '../../../host/api/status-text.ts'
import { APP_ROUTES } from '../api.ts'
import { type AppReport, STALLED_HINT } from '../app-report.ts'
import type { AppOptions } from './app-options.ts'
import { concurrentChangeError } from './manifest-requests.ts'

/** The polling interval, which matches how often members refresh app states from a server. */
const POLL_INTERVAL_MS = 750

/**
 * Waits until Kubernetes applies or rejects the manifest. `seen` is the app's checksum before the change, or null for a
 * new app. `operation` describes the work in the timeout error.
 */
export function waitUntilAppliedOrRefused(
  {
    name,
    sha256,
    seen: reviewedSha256,
  }: Pick<AppReport, 'name' | 'sha256'> & { readonly seen: string | null },
  operation: string,
  options: AppOptions,
  context: Context,
  extraMs = 0,
): Promise<AppReport> {
  const client = context.connect(options)
  const timeoutMs = parseDuration(options.timeout) + extraMs
  const deadline = context.io.timeout(timeoutMs)
  let lastReport: AppReport | null = null

  const check = (apps: readonly AppReport[]): AppReport | typeof KEEP_WAITING => {
    const app = apps.find((report) => report.name === name)
    if (app?.sha256 !== sha256) {
      // A member that lags behind lists the version from before the command, but never a third version.
      const isBehind = lastReport === null && (app?.sha256 ?? null) === reviewedSha256
      if (isBehind) return KEEP_WAITING
      throw concurrentChangeError(name)
    }

    if (app.isStalled) {
      throw new CliError(
        'MUSTER_E_NOT_REACHED',
        `Kubernetes has not ${operation}: ${app.reason}`,
        STALLED_HINT,
        {
          name,
          reason: app.reason,
        },
      )
    }
    if (app.state !== 'pending') return app
    if (app.reason !== null && app.reason !== lastReport?.reason) context.printNote(`not yet: ${app.reason}`)
    lastReport = app
    return KEEP_WAITING
  }

  return waitFor({
    request: () => client.routes(APP_ROUTES).apps({}, deadline),
    intervalMs: POLL_INTERVAL_MS,
    check,
    stopSignal: deadline,
    onStop(lastError) {
      if (lastError !== null) throw cannotTellError(`Kubernetes has ${operation}`, lastError)

      const message = `Kubernetes has not ${operation} within ${durationText(timeoutMs)}`
      throw new CliError(
        'MUSTER_E_NOT_REACHED',
        lastReport?.reason == null ? message : `${message}: ${lastReport.reason}`,
        'Kubernetes keeps trying: see `muster app list` and `muster status`, or run the command again to wait longer',
      )
    },
  })
}
