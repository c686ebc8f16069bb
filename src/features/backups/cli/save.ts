import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import type { BackupDocument } from '../api.ts'
import { BACKUP_ROUTES } from '../api.ts'
import { keyCountText } from './backup-text.ts'

const HELP = `
Run it on a server. The backup is verified, then copied to the other servers, and to the folder and the bucket of the
configuration. Of the backups that people made, the newest 8 are kept (backups.keep): copy others elsewhere.

It is encrypted with the network's token: whoever has both has the cluster. After \`muster token rotate\` older backups
still need the old token.

Exit codes: 0 fine, 1 it failed, or some place did not get it, 2 wrong usage, 3 no daemon answers. With --json {"backup"};
if some place did not get it {"error", "backup", "missing": […]}.

Examples:
  muster snapshot save
  muster snapshot save before-the-move`

export function addSnapshotSave(snapshot: Command, context: Context): void {
  withSocket(withJson(snapshot.command('save')))
    .argument('[name]', 'its name (default: the network’s name and the time)')
    .summary('back up the datastore now')
    .description('Makes a backup of the datastore. The data of volumes has its own: see `muster volume`.')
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
  else context.print(plain(savedText(backup)))
}

/** @throws CliError, also if only some place did not get it */
export async function saveBackup(
  name: string | null,
  options: SocketOption,
  context: Context,
): Promise<BackupDocument> {
  const answer = await context.connect(options).routes(BACKUP_ROUTES).saveBackup({ name })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  const { backup, missing } = answer
  const [first] = missing
  if (first === undefined) return backup
  const lacking = missing.map((place) => `not on ${place.name}: ${place.why}`).join('; ')
  const hint = `${first.hint}; then muster copies the backup there by itself`
  throw new CliError('MUSTER_E_REFUSED', `${savedText(backup)}; ${lacking}`, hint, { backup, missing })
}

export function savedText(backup: BackupDocument): string {
  const where = backup.places.map((place) => place.name).join(', ')
  return `${backup.name}: ${sizeText(backup.bytes)}${keyCountText(backup)}; on ${where}`
}
