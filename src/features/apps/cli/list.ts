/** Implements `muster app list`. */

import type { Command as CliCommand } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import { table } from '../../../cli/terminal/table.ts'
import { APP_ROUTES } from '../api.ts'
import { ALL_APPS, type AppReport } from '../app-report.ts'
import { objectsText, straysOf } from './deletions.ts'
import { NO_OBJECTS_SHA256 } from './remove.ts'

const HELP = `
An app's state is applied, pending, refused, removing or incomplete. "applied" means that all its objects exist in
Kubernetes, and "incomplete" means that some were deleted. To see whether the pods are running, use \`muster top\`.

JSON output: {"apps": [{"name", "sha256", "state", "reason"}]}.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addAppList(app: CliCommand, context: Context): void {
  withSocket(withJson(app.command('list')))
    .summary('show the apps, and whether Kubernetes has applied them')
    .description('Lists the cluster’s manifests with their states and abbreviated checksums.')
    .addHelpText('after', HELP)
    .action(async (options: JsonOption & SocketOption) => {
      const apps = (await context.connect(options).routes(APP_ROUTES).apps({ check: ALL_APPS })).map(rowOf)
      if (options.json) return context.printJson({ apps })
      if (apps.length === 0)
        return context.print('no apps are installed: add one with `muster app apply FILE`')
      const rows = apps.map(({ name, state, sha256, reason }) =>
        [name, state, sha256.slice(0, 12), reason ?? ''].map(plain),
      )
      context.print(table(['NAME', 'STATE', 'CHECKSUM', 'REASON'], rows).join('\n'))
    })
}

function rowOf(app: AppReport) {
  const { name, sha256, state, reason } = app
  const missing = straysOf(app, 'deleted')
  if (missing.length === 0)
    return { name, sha256, state: sha256 === NO_OBJECTS_SHA256 ? 'removing' : state, reason }
  return { name, sha256, state: 'incomplete', reason: `it lacks ${objectsText(missing)}: apply it again` }
}
