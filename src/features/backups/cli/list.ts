/** Implements `muster snapshot list`. */

import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { EXIT } from '../../../cli/framework/errors.ts'
import { sanitizeDeep, sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { tableText } from '../../../cli/terminal/table.ts'
import { agoText } from '../../../host/api/status-text.ts'
import type { BackupDocument } from '../api.ts'
import { BACKUP_ROUTES } from '../api.ts'
import { SHORT_ID_LENGTH } from '../core/schedule.ts'
import { unreadableText } from '../core/unreadable.ts'

const HELP = `
The \`verified\` column shows when a copy was last read back and checked. Unreachable servers and backup destinations
are listed below the table, and under "silent" in the JSON output.

Exit codes: 0 success, 1 failure or this machine is an agent, 2 usage error, 3 daemon unreachable. JSON output:
{"apiVersion", "backups": […], "silent": […], "unreadable": [{"name", "place"}]}.`

export function addSnapshotList(snapshot: Command, context: Context): void {
  withSocket(withJson(snapshot.command('list')))
    .summary('list the backups and their locations')
    .description('Lists the backups on all servers, and in the configured folder and S3 bucket.')
    .addHelpText('after', HELP)
    .action((options: JsonOption & SocketOption) => printBackupList(options, context))
}

async function printBackupList(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const listing = await context.connect(options).routes(BACKUP_ROUTES).backups()
  const forbidden = listing.silent.filter(({ isForbidden }) => isForbidden)
  if (forbidden.length > 0) context.setExitCode(EXIT.failed)
  if (options.json) return context.printJson(listing)

  const { terminal, io } = context
  const localClusterId = (await context.connect(options).status()).cluster.id
  const backups = sanitizeDeep(listing.backups)
  const rows = backups.map((backup) => {
    const isNameShared = backups.some(({ id, name }) => name === backup.name && id !== backup.id)
    const name = isNameShared ? `${backup.name} (ID ${backup.id.slice(0, SHORT_ID_LENGTH)})` : backup.name
    return backupRow({ ...backup, name }, localClusterId, io.now())
  })
  const header = ['name', 'made', 'size', 'of', 'verified', 'on', 'cluster']

  const forbiddenServers = forbidden.map(({ name }) => name)
  const unreachable = listing.silent.filter((source) => !forbidden.includes(source))

  if (rows.length > 0) {
    context.print(tableText(header, rows, terminal))
  } else if (forbiddenServers.length === 0) {
    context.print(
      `no backups${unreachable.length === 0 ? '' : ' on the reachable servers'}: \`muster snapshot save\` creates a backup`,
    )
  }

  if (forbiddenServers.length > 0) {
    context.print(
      sanitizeText(
        `backups are on the servers, and this machine is an agent: run \`muster snapshot list\` on ${forbiddenServers.join(' or ')}`,
      ),
    )
  }

  for (const { name, why: reason } of unreachable) {
    context.print(sanitizeText(`${name} does not answer: ${reason}`))
  }
  for (const file of listing.unreadable) context.print(sanitizeText(unreadableText(file)))
}

function backupRow(
  { name, at, bytes, kind, version, places, network, cluster }: BackupDocument,
  localClusterId: string | null,
  now: Date,
): string[] {
  const verificationTimes = places.flatMap(({ verifiedAt }) => verifiedAt ?? []).sort()
  const newest = verificationTimes.at(-1)
  return [
    name,
    agoText(now.getTime() - Date.parse(at)),
    sizeText(bytes),
    [kind, ...(version === null ? [] : [version])].join(' '),
    newest === undefined ? 'never' : agoText(now.getTime() - Date.parse(newest)),
    places.map((location) => location.name).join(', '),
    cluster === localClusterId ? 'this cluster' : `other: ${network} ${cluster.slice(0, 8)}`,
  ]
}
