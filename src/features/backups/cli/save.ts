/** Implements `muster snapshot save`. */

import type { Command } from 'commander'
import {
  type CommandOptions,
  confirmAndSend,
  REASON_LENGTH_MAX,
  readReasonAndKey,
  withCommandOptions,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { backupReason, NO_CHANGE_COMMAND } from '../../../core/plan/backup-entry.ts'
import type { BackupDocument } from '../api.ts'
import { BACKUP_ROUTES } from '../api.ts'
import { keyCountText } from './backup-text.ts'

const HELP = `
Run this command on a server. The backup is verified, and then copied to the other servers and to the configured folder
and S3 bucket. muster keeps the newest 8 manual backups (backups.keep). Copy a backup elsewhere to keep it longer.
\`muster history\` records who made the backup, and why.

The backup is encrypted with the network token. Anyone who has both can take control of the cluster.

If a server is unreachable, it may have a backup with the name that you chose. The name then gets a random suffix, and
\`muster snapshot restore\` also accepts it without the suffix.

Exit codes: 0 success, 1 the backup or one of its copies failed, 2 usage error, 3 daemon unreachable. JSON output:
{"backup"}, or {"error", "backup", "missing": […]} if a copy failed.

Examples:
  muster snapshot save
  muster snapshot save before-the-move --why 'the rack moves upstairs'`

export function addSnapshotSave(snapshot: Command, context: Context): void {
  withCommandOptions(snapshot.command('save'))
    .argument('[name]', 'the name of the backup (default: the network name, the time and a random suffix)')
    .summary('back up the datastore now')
    .description('Backs up the datastore. Volume data is backed up separately: see `muster volume`.')
    .addHelpText('after', HELP)
    .action((name: string | undefined, options: CommandOptions) => save(name ?? null, options, context))
}

async function save(name: string | null, options: CommandOptions, context: Context): Promise<void> {
  const { backup, warnings } = await saveBackup(name, options, context)
  for (const warning of warnings) context.printNote(warning)
  if (options.json) context.printJson({ backup })
  else context.print(sanitizeText(savedText(backup)))
}

/** Creates a backup, and records it in the history. Throws a CliError if the backup fails, or if any destination did not receive a copy. */
export async function saveBackup(
  name: string | null,
  options: CommandOptions,
  context: Context,
): Promise<{ readonly backup: BackupDocument; readonly warnings: readonly string[] }> {
  readReasonAndKey(options, context)
  const answer = await context.connect(options).routes(BACKUP_ROUTES).saveBackup({ name })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)

  const { backup, missing } = answer
  const warnings = await recordInHistory(backup, options, context)
  const [firstMissing] = missing
  if (firstMissing === undefined) return { backup, warnings }

  const missingText = missing.map((location) => `not on ${location.name}: ${location.why}`).join('; ')
  const hint = `${firstMissing.hint}; muster then copies the backup automatically`
  throw new CliError('MUSTER_E_REFUSED', [savedText(backup), missingText, ...warnings].join('; '), hint, {
    backup,
    missing,
  })
}

/** Returns a warning if that fails, for example without a leader. The backup itself is then still valid. */
async function recordInHistory(
  { name }: BackupDocument,
  options: CommandOptions,
  context: Context,
): Promise<string[]> {
  const why = backupReason(name, options.why).slice(0, REASON_LENGTH_MAX)
  try {
    await confirmAndSend(NO_CHANGE_COMMAND, null, { ...options, why }, context)
    return []
  } catch (error) {
    return [`warning: the backup is saved, but the history may not list it: ${errorText(error)}`]
  }
}

export function savedText(backup: BackupDocument): string {
  const locationNames = backup.places.map((location) => location.name).join(', ')
  return `${backup.name}: ${sizeText(backup.bytes)}${keyCountText(backup)}; on ${locationNames}`
}
