/** Waits until Kubernetes has applied or refused a manifest. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { type DaemonAway, isDaemonAway } from '../../../cli/status/daemon-away.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { durationText } from '../../../host/api/status-text.ts'
import { APP_ROUTES } from '../api.ts'
import { type AppReport, STALLED_HINT } from '../app-report.ts'
import type { AppOptions } from './app-options.ts'
import { changedMeanwhile } from './manifest-requests.ts'

/** The polling interval, which matches how often members refresh app states from a server. */
const POLL_MS = 750

export const lostContact = (question: string, away: DaemonAway): CliError =>
  new CliError(
    'MUSTER_E_NOT_REACHED',
    `cannot tell whether ${question}: ${away.message}`,
    away.hint,
    {},
    away,
  )

/** Waits until Kubernetes applies or rejects the manifest. `doing` describes the operation in the timeout error. */
export async function settled(
  { name, sha256, seen }: Pick<AppReport, 'name' | 'sha256'> & { readonly seen: string | null },
  doing: string,
  options: AppOptions,
  context: Context,
  extraMs = 0,
): Promise<AppReport> {
  const client = context.connect(options)
  const timeoutMs = parseDuration(options.timeout) + extraMs
  const over = context.io.timeout(timeoutMs)
  let last: AppReport | null = null
  let away: DaemonAway | undefined
  while (!over.aborted) {
    const apps = await client
      .routes(APP_ROUTES)
      .apps({}, over)
      .catch((error: unknown) => {
        if (over.aborted) return null
        if (!isDaemonAway(error)) throw error
        away = error
        return null
      })
    if (apps !== null) away = undefined
    const app = apps?.find((each) => each.name === name && each.sha256 === sha256) ?? null
    // A member that lags behind lists the version from before the command (`seen`), but never a third version.
    const isBehind = last === null && (apps?.find((each) => each.name === name)?.sha256 ?? null) === seen
    if (app === null && apps !== null && !isBehind) throw changedMeanwhile(name)
    if (app?.isStalled)
      throw new CliError('MUSTER_E_NOT_REACHED', `Kubernetes has not ${doing}: ${app.reason}`, STALLED_HINT, {
        name,
        reason: app.reason,
      })
    if (app !== null && app.state !== 'pending') return app
    if (app?.reason != null && app.reason !== last?.reason) context.printNote(`not yet: ${app.reason}`)
    last = app ?? last
    await sleep(POLL_MS, undefined, { signal: over }).catch(() => undefined)
  }
  if (away !== undefined) throw lostContact(`Kubernetes has ${doing}`, away)
  throw new CliError(
    'MUSTER_E_NOT_REACHED',
    `Kubernetes has not ${doing} within ${durationText(timeoutMs)}${last?.reason == null ? '' : `: ${last.reason}`}`,
    'Kubernetes keeps trying: see `muster app list` and `muster status`, or run the command again to wait longer',
  )
}
