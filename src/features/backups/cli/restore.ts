/** Implements `muster snapshot restore`. */

import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import type { Command } from 'commander'
import { volumeLines } from '../../../cli/framework/affected-volumes.ts'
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
import { plain } from '../../../cli/terminal/plain.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { tokenOfFile } from '../../../cli/token/read-token.ts'
import { digest } from '../../../core/base/ids.ts'
import { encodeToken } from '../../../core/base/token.ts'
import { k3sVersion } from '../../../core/kubernetes/settings.ts'
import { isSameSet } from '../../../core/plan/backup.ts'
import { stepError } from '../../../core/plan/revisions.ts'
import { restoreLines } from '../../../core/status/apps/volumes.ts'
import type { BackupDocument } from '../api.ts'
import { BACKUP_ROUTES } from '../api.ts'
import { keyCountText, originText } from './backup-text.ts'
import { manifestsText } from './manifests-text.ts'

interface Options extends CommandOptions {
  readonly tokenFile?: string
  readonly keepManifests?: true
}

const HELP = `
Run this command on a server that is a datastore member. All datastore changes since the backup are lost. Volumes keep
their current data, and are listed before you confirm. Each server moves its old data aside, and \`muster status\` shows
the location.

The command returns when the restore has started. Use \`muster status --wait ready\` to wait until it finishes. If the
restore fails, \`muster lock break\` lets another server continue with its own data.

The backup's manifests replace the cluster's manifests. If the backup does not include its manifests, muster stops
applying the current ones, because they could delete restored objects. The restore is rejected if --cluster-cidr,
--service-cidr or --secrets-encryption differs between the cluster and the backup.

After the loss of all machines, form a new cluster and restore from a file or the S3 bucket. The new cluster keeps its
own machines, roles and addresses. A token from \`muster token pin\` or \`muster token rotate\` cannot form a cluster,
so generate a new token in that case, and pass the old token with --token-file. Each volume is then restored from the
backup folder or bucket before its app starts.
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
  const isFile = !from.startsWith('s3://') && (from.includes('/') || existsSync(from))
  const answer = await client.routes(BACKUP_ROUTES).openBackup({
    from: isFile ? resolve(from) : from,
    token: token && encodeToken(token),
  })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  const { backup, takeover } = answer
  const status = await client.status()
  const { self, distribution } = status
  const step = versionStep(backup.version, distribution.version)
  if (step !== null) context.remark(step)
  const isKept = options.keepManifests === true
  const remarks = takeover ? [...manifestsText(takeover, isKept), ...takeover.remarks] : []
  for (const note of remarks) context.remark(plain(note))
  const manifestsDiffer = takeover !== undefined && !isSameSet(takeover.manifests, takeover.present)
  const manifests = manifestsDiffer
    ? { manifests: [...(isKept ? takeover.present : takeover.manifests)] }
    : {}
  const command = { verb: 'restore', node: self.id, backup: digest(backup.id), ...manifests } as const
  const volumes = await volumeLines(client, status, (all) => restoreLines(all, Date.parse(backup.at)))
  if (options.yes === true) for (const line of volumes) context.remark(line)
  const question = [questionOf(backup, context.io.now()), ...volumes].join('\n')
  const message = await confirmAndSend(command, question, options, context)
  if (options.json) context.printJson({ ok: true, message })
  else context.print(`${plain(message)}\n${FOLLOW}`)
}

const FOLLOW =
  'Follow it with `muster status --watch`, or wait for its end with `muster status --wait ready --timeout 15m`.'

/** Returns a warning if the running Kubernetes version cannot read the backup, and otherwise null. */
function versionStep(made: string | null, running: string | null): string | null {
  if (made === null || running === null || stepError(made, running) === null) return null
  const isNewer = (k3sVersion(made)?.minor ?? 0) > (k3sVersion(running)?.minor ?? 0)
  const fix = isNewer
    ? 'upgrade this cluster to that version first'
    : 'restore it in a cluster with that version, then upgrade one minor version at a time'
  return `warning: ${made} made this backup, and ${running} runs here. Kubernetes can only read what its own minor version wrote, or the one before: ${fix}`
}

const questionOf = (backup: BackupDocument, now: Date): string =>
  `The datastore is replaced by the backup ${backup.name}: ${originText(backup, now)}, ${sizeText(backup.bytes)}${keyCountText(backup)}. What was written to it since is lost, and the datastore is down for some minutes.`
