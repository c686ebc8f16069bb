/** Implements `muster app list`. */

import type { Command as CliCommand } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { formatTable } from '../../../cli/terminal/table.ts'
import { APP_ROUTES, WORKLOAD_ROUTES } from '../api.ts'
import { ALL_APPS, type AppReport } from '../app-report.ts'
import { judgeApp } from '../core/verdict.ts'
import { EMPTY_MANIFEST_SHA256 } from '../manifest-content.ts'
import { fetchRelease } from './charts/release.ts'
import { formatAppObjects, listStrays } from './deletions.ts'

const HELP = `
An app's state is applied, pending, refused, removing or incomplete. "applied" means that all its objects exist in
Kubernetes, and "incomplete" means that some were deleted. READY is yes, no, or unknown if no server can tell.

JSON output: {"apps": [{"name", "sha256", "state", "reason", "ready", "urls", "waitingFor"}]}. "ready" is null if unknown.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addAppList(app: CliCommand, context: Context): void {
  withSocket(withJson(app.command('list')))
    .summary('show the apps with their readiness and URLs')
    .description('Lists the cluster’s apps with their states, abbreviated checksums, readiness and URLs.')
    .addHelpText('after', HELP)
    .action(async (options: JsonOption & SocketOption) => {
      const client = context.connect(options)
      const reports = await client.routes(APP_ROUTES).apps({ check: ALL_APPS })
      const readiness = await queryDaemon(() => client.routes(WORKLOAD_ROUTES).readiness({ app: ALL_APPS }))

      // Without an answer, the readiness of every app is shown as unknown.
      const readinessReports = readiness.kind === 'answered' ? readiness.value.apps : []
      const apps = reports.map((report) => {
        const row = toRow(report)
        const appReadiness = readinessReports.find(
          ({ name, sha256 }) => name === row.name && sha256 === row.sha256,
        )
        const { verdict, reasons } = judgeApp(
          row.state === 'applied' ? report : { state: 'pending' },
          appReadiness,
        )
        const isUnknown = appReadiness === undefined || verdict === 'unknown' || verdict === 'unchecked'
        return {
          ...row,
          ready: isUnknown ? null : verdict === 'ready',
          urls: appReadiness?.urls ?? [],
          waitingFor: reasons,
        }
      })

      const helmFailures = reports.filter(({ isHelmFailed }) => isHelmFailed)
      for (const app of apps.filter(({ name }) => helmFailures.some((failure) => failure.name === name))) {
        // Fetch Helm's own error message for the failed chart. If that is not permitted (with a read-only key, or on an
        // agent), keep the generic message.
        const release = await fetchRelease({ name: app.name }, client).catch(() => null)
        app.reason = release?.error ?? app.reason
      }

      if (options.json) return context.printJson({ apps })
      if (apps.length === 0) {
        return context.print('no apps are installed: add one with `muster app apply FILE`')
      }

      const rows = apps.map(({ name, state, sha256, reason, ready, urls, waitingFor }) =>
        [
          name,
          state,
          sha256.slice(0, 12),
          formatReady(ready),
          urls.join(',') || '-',
          reason ?? waitingFor[0] ?? '',
        ].map(sanitizeText),
      )
      context.print(formatTable(['NAME', 'STATE', 'CHECKSUM', 'READY', 'URLS', 'REASON'], rows).join('\n'))
    })
}

function formatReady(ready: boolean | null): string {
  if (ready === null) return 'unknown'
  return ready ? 'yes' : 'no'
}

function toRow(app: AppReport) {
  const { name, sha256, state, reason } = app
  const missing = listStrays(app, 'deleted')
  if (missing.length === 0) {
    return { name, sha256, state: sha256 === EMPTY_MANIFEST_SHA256 ? 'removing' : state, reason }
  }
  return {
    name,
    sha256,
    state: 'incomplete',
    reason: `the app lacks ${formatAppObjects(missing)}: apply the app again`,
  }
}
