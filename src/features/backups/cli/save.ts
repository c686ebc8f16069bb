/** Implements `muster snapshot save`. */

import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import type { BackupDocument } from '../api.ts'
import { BACKUP_ROUTES } from '../api.ts'
import { keyCountText } from './backup-text.ts'

const HELP = `
Run this command on a server. The backup is verified, and then copied to the other servers and to the configured folder
and S3 bucket. muster keeps the newest 8 manual backups (backups.keep). Copy a backup elsewhere to keep it longer.

The backup is encrypted with the network token. Anyone who has both can take control of the cluster.

If a server is unreachable, it may have a backup with the name that you chose. The name then gets a random suffix, and
\`muster snapshot restore\` also accepts it without the suffix.

Exit codes: 0 success, 1 the backup or one of its copies failed, 2 usage error, 3 daemon unreachable. JSON output:
{"backup"}, or {"error", "backup", "missing": […]} if a copy failed.

Examples:
  muster snapshot save
  muster snapshot save before-the-move`

export function addSnapshotSave(snapshot: Command, context: Context): void {
  withSocket(withJson(snapshot.command('save')))
    .argument('[name]', 'the name of the backup (default: the network name, the time and a random suffix)')
    .summary('back up the datastore now')
    .description('Backs up the datastore. Volume data is backed up separately: see `muster volume`.')
    .addHelpText('after', HELP)
    .action((name: string | undefined, options: JsonOption & SocketOption) =>
      save(name ?? null, options, context),
    )
}

async function save(
  name: string | null,
  options: JsonOption & SocketOption,
  context: Context,
): Promise<void> {
  const backup = await saveBackup(name, options, context)
  if (options.json) context.printJson({ backup })
  else context.print(sanitizeText(savedText(backup)))
}

/** Creates a backup. Throws a CliError if the backup fails, or if any destination did not receive a copy. */
export async function saveBackup(
  name: string | null,
  options: SocketOption,
  context: Context,
): Promise<BackupDocument> {
  const answer = await context.connect(options).routes(BACKUP_ROUTES).saveBackup({ name })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)

  const { backup, missing } = answer
  const [firstMissing] = missing
  if (firstMissing === undefined) return backup

  const missingText = missing.map((location) => `not on ${location.name}: ${location.why}`).join('; ')
  const hint = `${firstMissing.hint}; muster then copies the backup automatically`
  throw new CliError('MUSTER_E_REFUSED', `${savedText(backup)}; ${missingText}`, hint, { backup, missing })
}

export function savedText(backup: BackupDocument): string {
  const locationNames = backup.places.map((location) => location.name).join(', ')
  return `${backup.name}: ${sizeText(backup.bytes)}${keyCountText(backup)}; on ${locationNames}`
}
