/** Implements `muster snapshot list`. */

import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { plain, plainly } from '../../../cli/terminal/plain.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { tableText } from '../../../cli/terminal/table.ts'
import { isOldOnlyServersReason } from '../../../core/old-formats/sentences.ts'
import { agoText } from '../../../host/api/status-text.ts'
import type { BackupDocument } from '../api.ts'
import { BACKUP_ROUTES } from '../api.ts'
import { unreadableText } from '../core/unreadable.ts'

const HELP = `
The \`verified\` column shows when a copy was last read back and checked. Unreachable servers and backup destinations
are listed below the table, and under "silent" in the JSON output.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable. JSON output: {"apiVersion", "backups": […],
"silent": […], "unreadable": [{"name", "place"}]}.`

export function addSnapshotList(snapshot: Command, context: Context): void {
  withSocket(withJson(snapshot.command('list')))
    .summary('list the backups and their locations')
    .description('Lists the backups on all servers, and in the configured folder and S3 bucket.')
    .addHelpText('after', HELP)
    .action((options: JsonOption & SocketOption) => list(options, context))
}

async function list(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const found = await context.connect(options).routes(BACKUP_ROUTES).backups()
  if (options.json) return context.printJson(found)
  const { terminal, io } = context
  const own = (await context.connect(options).status()).cluster.id
  const rows = plainly(found.backups).map((backup) => row(backup, own, io.now()))
  const header = ['name', 'made', 'size', 'of', 'verified', 'on', 'cluster']
  const forbidden = found.silent.filter(({ isForbidden, why }) => isForbidden ?? isOldOnlyServersReason(why))
  const servers = forbidden.map(({ name }) => name)
  const silent = found.silent.filter((source) => !forbidden.includes(source))
  if (rows.length > 0) {
    context.print(tableText(header, rows, terminal))
  } else if (servers.length === 0) {
    context.print(
      `no backups${silent.length === 0 ? '' : ' on the reachable servers'}: \`muster snapshot save\` creates a backup`,
    )
  }
  if (servers.length > 0) {
    context.print(
      plain(
        `backups are on the servers, and this machine is an agent: run \`muster snapshot list\` on ${servers.join(' or ')}`,
      ),
    )
  }
  for (const { name, why } of silent) context.print(plain(`${name} does not answer: ${why}`))
  for (const file of found.unreadable ?? []) context.print(plain(unreadableText(file)))
}

function row(
  { name, at, bytes, kind, version, places, network, cluster }: BackupDocument,
  own: string | null,
  now: Date,
): string[] {
  const verified = places.flatMap(({ verifiedAt }) => verifiedAt ?? []).sort()
  const newest = verified.at(-1)
  return [
    name,
    agoText(now.getTime() - Date.parse(at)),
    sizeText(bytes),
    [kind, ...(version === null ? [] : [version])].join(' '),
    newest === undefined ? 'never' : agoText(now.getTime() - Date.parse(newest)),
    places.map((place) => place.name).join(', '),
    cluster === own ? 'this cluster' : `other: ${network} ${cluster.slice(0, 8)}`,
  ]
}
