/** Implements `muster snapshot recover`. */
import type { Command } from 'commander'
import { diffLines, sendSettings } from '../../../cli/config/change-settings.ts'
import { diffSettings } from '../../../cli/config/settings-diff.ts'
import {
  type CommandOptions,
  confirmAndSend,
  readReasonAndKey,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { sendWhenPossible } from '../../../cli/framework/send-when-possible.ts'
import { ownKeysAmong, refuseLockout } from '../../../cli/operator/allowed-keys.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { tokenOfFile } from '../../../cli/token/read-token.ts'
import { encodeToken } from '../../../core/base/token.ts'
import { withoutKeys } from '../../../core/plan/revoked-keys.ts'
import { durationText } from '../../../host/api/status-text.ts'
import { manifestsText } from '../../backups/cli/manifests-text.ts'
import {
  backupArgument,
  keptVolumeLines,
  requireReadable,
  restoreCommand,
  restoreQuestion,
} from '../../backups/cli/restore.ts'
import { COPY_KIND_TEXT, timeText } from '../../volumes/cli/text.ts'
import { RECOVERY_ROUTES, type RecoveryPreview } from '../api.ts'
import type { UnrestoredItem } from '../core/merge-settings.ts'
import { missingLines, RecoveryProgress, UNKNOWN_VOLUMES } from './progress.ts'

interface Options extends CommandOptions {
  readonly tokenFile?: string
  readonly keepSettings?: true
  readonly dryRun?: true
  readonly timeout: string
}

const HELP = `
Run this command on a new cluster that has the lost cluster's backup folder, or its bucket (\`muster snapshot bucket set\`).
It shows the changes and asks for confirmation. It then restores the settings, the shared address, operator keys, the webhook,
uploaded images, the datastore and the volumes. It returns when all apps are up and every machine passes the serving
checks, and lists what could not be restored.

If the command is interrupted, run it again without a backup name: it never restores twice unless you name a backup.
To practise beside a live cluster, see \`backups.drill\` in docs/recovery.md.

Exit codes: 0 the cluster works, 1 failed, cancelled, something does not work or the volumes cannot be checked, 2 usage
error, 3 daemon unreachable. JSON output: {"ok": true, "message", "missing": [{"what", "why"}]}.

Examples:
  muster snapshot recover
  muster snapshot recover --token-file old-token --dry-run
  muster snapshot recover /mnt/usb/shop-12-20261220-073018.backup`

export function addSnapshotRecover(snapshot: Command, context: Context): void {
  withYesOption(withCommandOptions(snapshot.command('recover')))
    .argument(
      '[backup]',
      'a name, a file or s3://BUCKET/…/NAME (default: the newest backup of the lost cluster)',
    )
    .summary('rebuild a lost cluster from its backups, with apps, data and settings')
    .description('Restores everything that a backup contains, and waits until the cluster works.')
    .option('--token-file <file>', 'the token of the lost cluster, if it differs from the current token')
    .option('--keep-settings', 'keep the settings and the shared address of this cluster')
    .option('--dry-run', 'download and check the backup, and show the changes without applying them')
    .option('--timeout <duration>', 'how long to wait while nothing makes progress', '10m')
    .addHelpText('after', HELP)
    .action((from: string | undefined, options: Options) => recover(from, options, context))
}

async function recover(from: string | undefined, options: Options, context: Context): Promise<void> {
  const client = context.connect(options)
  const progress = new RecoveryProgress(client, context, parseDuration(options.timeout))
  readReasonAndKey(options, context)
  if (!options.yes && !options.dryRun) requireTerminalOrYes(context.io)

  const token =
    options.tokenFile === undefined ? null : encodeToken(await tokenOfFile(options.tokenFile, context))
  if (!options.dryRun) await progress.untilFormed()

  context.printNote('Reading the backups.')
  const answer = await client.routes(RECOVERY_ROUTES).prepareRecovery({
    from: from === undefined ? null : backupArgument(from),
    token,
    keepsSettings: options.keepSettings === true,
  })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)

  const preview = answer.preview && withOwnAccess(answer.preview, options, context)
  if (preview === null) {
    context.printNote('This cluster has already begun a restore, so no backup is restored again.')
  } else {
    await previewAndConfirm(preview, answer.missing, options, context)
  }

  if (options.dryRun) {
    const message = 'Nothing was changed.'
    return options.json
      ? context.printJson({ ok: true, message, missing: answer.missing, volumes: preview?.volumes })
      : context.print(message)
  }

  if (preview !== null) await startRecovery(preview, progress, options, context)
  const notWorking = await progress.untilRecovered()
  const missing = [...notWorking, ...answer.missing, ...(await progress.unrestoredData())]
  const summaryLines =
    missing.length === 0
      ? ['Everything in the backup came back.']
      : ['Did not come back:', ...missingLines(missing)]

  if (notWorking.length > 0 || missing.some(({ what }) => what === UNKNOWN_VOLUMES)) {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      ['the recovery is incomplete', ...summaryLines].join('\n'),
      'the recovery continues in the background. Fix the listed problems, and run `muster snapshot recover` to check again',
      { missing },
    )
  }

  const message = 'The cluster is recovered: all machines and apps have passed their checks.'
  if (options.json) context.printJson({ ok: true, message, missing })
  else context.print([message, ...summaryLines].join('\n'))
  context.printNote('This cluster may not have backups of its own yet. `muster status` shows when it does.')
}

/** Keeps the user's key from becoming read-only as in the lost cluster, because the recovery needs an operator. */
function withOwnAccess(preview: RecoveryPreview, options: Options, context: Context): RecoveryPreview {
  const { current, wanted, warnings } = preview
  const demoted = ownKeysAmong(current.operators, options, context).filter((key) =>
    wanted.readers?.includes(key),
  )
  if (demoted.length === 0) return preview

  return {
    ...preview,
    wanted: { ...withoutKeys(wanted, demoted), operators: [...wanted.operators, ...demoted] },
    warnings: [
      ...warnings,
      ...demoted.map(
        (key) => `your key ${key} stays an operator, although it was read-only in the lost cluster`,
      ),
    ],
  }
}

const REMOVED_KEY_HINT =
  'the lost cluster had removed that key. Authorize a new key with `muster operator add KEY` and recover with it, or run the command on a server without a key'

async function previewAndConfirm(
  {
    backup,
    takeover,
    current,
    wanted: desired,
    archives,
    warnings,
    volumes: previews,
    commands,
  }: RecoveryPreview,
  missing: readonly UnrestoredItem[],
  options: Options,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  const status = await client.status()
  const { distribution, cluster, nodes } = status
  requireReadable(backup.version, distribution.version, 'nothing was changed')
  refuseLockout(current.operators, desired.operators, options, context, REMOVED_KEY_HINT)

  const section = (title: string, lines: readonly string[]): string[] =>
    lines.length === 0 ? [] : [title, ...lines]

  const volumes =
    backup.cluster === cluster.id
      ? await keptVolumeLines(client, status)
      : volumeLines(previews, backup.cluster, context.io.now())
  const text = [
    sanitizeText(restoreQuestion(backup, context.io.now())),
    sanitizeText(`This cluster's machines: ${nodes.map(({ name }) => name).join(', ')}.`),
    ...(takeover
      ? [...volumes, ...manifestsText(takeover, false), ...takeover.remarks].map(sanitizeText)
      : []),
    ...section('Settings that change:', diffLines(diffSettings(current, desired))),
    ...section(
      'Images that come back:',
      archives.map(({ app, images }) => `  ${images.join(', ')} (${app})`),
    ),
    ...commands
      .filter((command) => command.verb === 'sealed-setting')
      .map(({ name }) => `The ${name} comes back.`),
    ...section('Will not come back:', missingLines(missing)),
    ...warnings.map((warning) => sanitizeText(`warning: ${warning}`)),
  ].join('\n')

  if (options.yes || options.dryRun) context.io.stderr.write(`${text}\n`)
  else await confirm(text, context.io)
}

function volumeLines(volumes: RecoveryPreview['volumes'], lostCluster: string, now: Date): string[] {
  if (volumes === undefined) {
    return [
      'The backups of the volumes cannot be shown until the datastore is restored. `muster volume list CLAIM` lists them then.',
    ]
  }
  const lines = volumes.flatMap(({ claim, backup, doubts, notes }) => [
    backup === null
      ? `  ${claim}: no backup`
      : `  ${claim}: ${durationText(Math.max(0, now.getTime() - backup.at))} old (${timeText(backup.at)}), ${COPY_KIND_TEXT[backup.kind]}, from ${backup.machine} of ${backup.cluster === lostCluster ? 'the lost' : 'another'} cluster ${backup.cluster.slice(0, 8)}, in ${backup.place}`,
    ...doubts.map((doubt) => `    waits for \`muster volume restore ${claim}\`: ${doubt}`),
    ...notes.map((note) => `    note: ${note}`),
  ])

  return lines.length === 0
    ? []
    : ['Backups of the volumes, used unless a machine still has the data:', ...lines]
}

/**
 * Restores the settings and images, and then starts the datastore restore. This order makes an interruption safe: the
 * first steps can be repeated, and the daemons complete a datastore restore without the CLI.
 */
async function startRecovery(
  { backup, takeover, current, wanted: desired, archives, commands }: RecoveryPreview,
  progress: RecoveryProgress,
  options: Options,
  context: Context,
): Promise<void> {
  if (diffSettings(current, desired).length > 0) {
    await progress.commit(() => sendSettings(current, desired, { ...options, acceptDowntime: true }, context))
  }
  for (const command of commands) await progress.commit(() => confirmAndSend(command, null, options, context))
  await progress.untilReady()

  for (const { app, ...add } of archives) {
    await progress.commit(() =>
      confirmAndSend({ verb: 'archives', app, add, drop: [] }, null, options, context),
    )
  }

  const { self, distribution } = await context.connect(options).status()
  // A server that needed the backup's settings may have reported no version for the preview.
  requireReadable(backup.version, distribution.version, 'the datastore was not restored')
  const command = restoreCommand(self.id, backup, takeover ?? undefined, false)
  await progress.commit(() => confirmAndSend(command, null, options, context, sendWhenPossible))
  context.printNote('The restore has begun. It continues even if this command is interrupted.')
}
