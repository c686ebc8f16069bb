/** Implements `muster snapshot restore`. */

import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import type { Command } from 'commander'
import { readClusterVolumes, VOLUMES_UNKNOWN } from '../../../cli/framework/affected-volumes.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmAndSend,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { tokenOfFile } from '../../../cli/token/read-token.ts'
import { digest } from '../../../core/base/ids.ts'
import { encodeToken } from '../../../core/base/token.ts'
import { parseK3sVersion } from '../../../core/kubernetes/settings.ts'
import { isSameManifestSet } from '../../../core/plan/backup.ts'
import { minorVersionStepError } from '../../../core/plan/revisions.ts'
import { volumeRestoreWarnings } from '../../../core/status/apps/volumes.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import type { BackupDocument, TakeoverDocument } from '../api.ts'
import { BACKUP_ROUTES } from '../api.ts'
import { keyCountText, originText } from './backup-text.ts'
import { manifestsText } from './manifests-text.ts'

interface Options extends CommandOptions {
  readonly tokenFile?: string
  readonly keepManifests?: true
}

const HELP = `
Run this command on a server that is a datastore member. All datastore changes since the backup are lost. Volumes keep
their current data, even if they were moved or created since, and are listed before you confirm. Each server moves its
old datastore aside, and \`muster status\` shows the location.

The command returns when the restore has started. Use \`muster status --wait ready\` to wait until it finishes. If the
restore fails, \`muster lock break\` lets another server continue with its own data.

The backup's manifests replace the cluster's manifests. If the backup does not include its manifests, muster stops
applying the current ones, because they could delete restored objects. The restore is rejected if --cluster-cidr,
--service-cidr or --secrets-encryption differs between the cluster and the backup.

All pods restart. The cluster keeps its settings, operator keys and uploaded images. To restore those too, as after the
loss of all machines, use \`muster snapshot recover\`.
${COMMAND_HELP}

Examples:
  muster snapshot restore shop-12-20261220-073018
  muster snapshot restore /mnt/usb/shop-12-20261220-073018.backup
  muster snapshot restore s3://backups/shop-12/shop-12-20261220-073018 --yes`

export function addSnapshotRestore(snapshot: Command, context: Context): void {
  withYesOption(withCommandOptions(snapshot.command('restore')))
    .argument('<backup>', 'a name from `muster snapshot list`, a file, or s3://BUCKET/…/NAME')
    .summary('restore the datastore from a backup')
    .description('Restores the datastore of the whole cluster from a backup.')
    .option(
      '--token-file <file>',
      'the token that the backup was encrypted with, if it differs from the current token',
    )
    .option(
      '--keep-manifests',
      'keep the current manifests, and delete restored objects that they no longer contain',
    )
    .addHelpText('after', HELP)
    .action((from: string, options: Options) => restore(from, options, context))
}

async function restore(from: string, options: Options, context: Context): Promise<void> {
  if (options.yes !== true) requireTerminalOrYes(context.io)

  const token = options.tokenFile === undefined ? null : await tokenOfFile(options.tokenFile, context)
  const client = context.connect(options)
  const answer = await client.routes(BACKUP_ROUTES).openBackup({
    from: backupArgument(from),
    token: token && encodeToken(token),
  })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)

  const { backup, takeover } = answer
  const status = await client.status()
  const { self, distribution } = status
  requireReadable(backup.version, distribution.version, 'nothing was changed')

  const keepsManifests = options.keepManifests === true
  const warnings = takeover ? [...manifestsText(takeover, keepsManifests), ...takeover.remarks] : []
  for (const warning of warnings) context.printNote(sanitizeText(warning))

  const command = restoreCommand(self.id, backup, takeover, keepsManifests)
  const volumeInfo = await keptVolumeLines(client, status)
  if (options.yes === true) for (const line of volumeInfo) context.printNote(line)
  const question = [restoreQuestion(backup, context.io.now()), ...volumeInfo].join('\n')
  const basis = takeover && { manifests: [...takeover.present] }
  const message = await confirmAndSend(command, question, { ...options, basis }, context)

  if (options.json) context.printJson({ ok: true, message })
  else context.print(`${sanitizeText(message)}\n${FOLLOW_HINT}`)
}

/** Describes what a restore in the same cluster does to the existing volumes. */
export async function keptVolumeLines(client: DaemonClient, status: StatusDocument): Promise<string[]> {
  const volumeInfo = await readClusterVolumes(client, status)
  return volumeInfo === null ? [VOLUMES_UNKNOWN] : volumeRestoreWarnings(volumeInfo)
}

/** Makes the path of a backup file absolute, and leaves a backup's name or URL unchanged. */
export const backupArgument = (from: string): string =>
  !from.startsWith('s3://') && (from.includes('/') || existsSync(from)) ? resolve(from) : from

export function restoreCommand(
  node: string,
  { id }: BackupDocument,
  takeover: TakeoverDocument | undefined,
  keepsManifests: boolean,
) {
  const command = { verb: 'restore', node, backup: digest(id) } as const
  if (takeover === undefined || isSameManifestSet(takeover.manifests, takeover.present)) return command
  return { ...command, manifests: [...(keepsManifests ? takeover.present : takeover.manifests)] }
}

const FOLLOW_HINT =
  'Follow the restore with `muster status --watch`, or wait for it with `muster status --wait ready --timeout 15m`.'

/** Throws if the running Kubernetes version cannot read the backup. `result` says what has happened so far. */
export function requireReadable(
  backupVersion: string | null,
  runningVersion: string | null,
  result: string,
): void {
  if (
    backupVersion === null ||
    runningVersion === null ||
    minorVersionStepError(backupVersion, runningVersion) === null
  ) {
    return
  }
  const isNewer = (parseK3sVersion(backupVersion)?.minor ?? 0) > (parseK3sVersion(runningVersion)?.minor ?? 0)
  const fix = isNewer
    ? 'upgrade this cluster to that version first'
    : 'restore it in a cluster with that version, then upgrade one minor version at a time'
  throw new CliError(
    'MUSTER_E_REFUSED',
    `${backupVersion} made this backup, and ${runningVersion} runs here. Kubernetes can only read data from the same or the previous minor version: ${fix}`,
    `${result}; see \`muster help k3s upgrade\``,
  )
}

export const restoreQuestion = (backup: BackupDocument, now: Date): string =>
  `The datastore is replaced by the backup ${backup.name}: ${originText(backup, now)}, ${sizeText(backup.bytes)}${keyCountText(backup)}. All changes since that backup will be lost, and the datastore will be down for several minutes.${backup.kind === 'etcd' ? '' : ' All pods restart.'}`
