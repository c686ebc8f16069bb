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
Run it on a server that is a member of the datastore. Everything that was written to it since the backup is lost. Volumes
keep their present data, and are named before you are asked. Each server moves its former data aside, and \`muster status\`
says where to. If restoring fails, \`muster lock break\` lets another server go on with its data. The command ends once the
restore has begun: \`muster status --wait ready\` waits for its end.

The cluster's manifests become those of the backup. If a backup does not contain them, muster stops applying the present
ones, which could delete restored objects. A cluster with other --cluster-cidr, --service-cidr or --secrets-encryption than
the backup's is refused.

After the loss of all machines, form a cluster of new ones, and restore there, from a file or the bucket. Machines, their
roles and addresses stay those of the new cluster. If that has another token, give the old one with --token-file. A token of
\`muster token pin\` or \`rotate\` forms no cluster: make a new one. Volumes then come back from the folder or the
bucket, each before its app starts.
${COMMAND_HELP}

Examples:
  muster snapshot restore shop-12-20261220-073018
  muster snapshot restore /mnt/usb/shop-12-20261220-073018.backup
  muster snapshot restore s3://backups/shop-12/shop-12-20261220-073018 --yes`

export function addSnapshotRestore(snapshot: Command, context: Context): void {
  withYesOption(withCommandOptions(snapshot.command('restore')))
    .argument('<backup>', 'a name of `muster snapshot list`, a file, or s3://BUCKET/…/NAME')
    .summary('restore the datastore from a backup')
    .description('Restores the datastore of the whole cluster from a backup.')
    .option(
      '--token-file <file>',
      'the token that the backup was encrypted with, if the network has another now',
    )
    .option('--keep-manifests', 'apply the present manifests to the restored data, and delete what they lack')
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
  for (const remark of remarks) context.remark(plain(remark))
  const isSaid = takeover !== undefined && !isSameSet(takeover.manifests, takeover.present)
  const manifests = isSaid ? { manifests: [...(isKept ? takeover.present : takeover.manifests)] } : {}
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

/** Null if the running Kubernetes can read the backup. */
function versionStep(made: string | null, running: string | null): string | null {
  if (made === null || running === null || stepError(made, running) === null) return null
  const isNewer = (k3sVersion(made)?.minor ?? 0) > (k3sVersion(running)?.minor ?? 0)
  const way = isNewer
    ? 'upgrade this cluster to that version first'
    : 'restore it in a cluster with that version, then upgrade one minor version at a time'
  return `warning: ${made} made this backup, and ${running} runs here. Kubernetes can only read what its own minor version wrote, or the one before: ${way}`
}

const questionOf = (backup: BackupDocument, now: Date): string =>
  `The datastore is replaced by the backup ${backup.name}: ${originText(backup, now)}, ${sizeText(backup.bytes)}${keyCountText(backup)}. What was written to it since is lost, and the datastore is down for some minutes.`
