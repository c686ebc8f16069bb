/** Implements `muster volume restore` and `muster volume move`. */

import type { Command } from 'commander'
import { withYesOption } from '../../../cli/framework/cluster-command.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { durationText } from '../../../host/api/status-text.ts'
import { VOLUME_ROUTES } from '../api.ts'
import type { PlannedOperation, VolumeRequest } from '../core/listing.ts'
import type { CopyKind } from '../core/snapshots.ts'
import { followRequest, requireOk } from './follow.ts'
import {
  type BackupOptions,
  CLAIM_HELP,
  parseClaim,
  parseFrom,
  parseTime,
  timeText,
  withBackupOptions,
} from './text.ts'

interface Options extends JsonOption, SocketOption, BackupOptions {
  readonly yes?: true
  readonly on?: string
  readonly to?: string
  readonly primaryIsOff?: true
}

const HELP = `
The other local claims of the same pods come along, and the command names them. The current data is set aside, not
deleted. A PodDisruptionBudget that does not allow the pods to stop makes the command fail. The job continues on the
servers if you interrupt this command. After a power failure the servers complete or undo the job, and you can run the
command again.

Exit codes: 0 success, 1 failed, rejected or cancelled, 2 usage error, 3 daemon unreachable. JSON output:
{"ok": true, "message"}.

Examples:`

const subcommand = (volume: Command, name: string): Command =>
  withYesOption(withSocket(withJson(volume.command(name)))).argument('<claim>', CLAIM_HELP)

export function addVolumeRestore(volume: Command, context: Context): void {
  withBackupOptions(subcommand(volume, 'restore'))
    .summary('restore a volume from a backup')
    .description(
      'Restores a volume from its newest backup, or from a set-aside or unclaimed directory, and restarts its app.',
    )
    .option('--on <node>', 'the target machine (default: the current machine if it is reachable)')
    .option('--primary-is-off', 'state that the unreachable machine of a claim with failover is turned off')
    .addHelpText(
      'after',
      `${HELP}\n  muster volume restore default/till\n  muster volume restore default/till --at 3h --on rack-2\n  muster volume restore default/till --from rack-1:/data/till.aside-20261220T073018.000Z`,
    )
    .action((claimArg: string, options: Options) => transfer('restore', claimArg, options, context))
}

export function addVolumeMove(volume: Command, context: Context): void {
  subcommand(volume, 'move')
    .summary('move a volume and its app to another machine')
    .description(
      'Moves a volume to another machine. muster copies the data while the app runs, then stops the app, copies the remaining changes, and starts the app on the target machine.',
    )
    .option('--to <node>', 'the target machine (default: a machine with few volumes)')
    .addHelpText('after', `${HELP}\n  muster volume move default/till --to rack-2`)
    .action((claimArg: string, options: Options) => transfer('move', claimArg, options, context))
}

async function transfer(
  kind: VolumeRequest['kind'],
  claimArg: string,
  options: Options,
  context: Context,
): Promise<void> {
  const { io } = context
  const claim = parseClaim(claimArg)
  const at = options.at === undefined ? null : parseTime(options.at, io.now())
  const request = {
    kind,
    claim,
    at,
    to: options.on ?? options.to ?? null,
    live: options.live === true,
    ...parseFrom(options),
    ...(options.primaryIsOff && { isPrimaryOff: true }),
  }

  const needsConfirmation = options.yes !== true
  if (needsConfirmation) requireTerminalOrYes(io)
  const client = context.connect(options)
  let planned = requireOk(
    await client.routes(VOLUME_ROUTES).orderVolume({ ...request, dryRun: needsConfirmation }),
  )
  const lines = planLines(claim, planned, io.now())

  if (needsConfirmation) {
    await confirm(lines.join('\n'), io)
    // Request exactly the backups that the user confirmed, because newer ones may have been made during the prompt.
    const times = planned.others?.flatMap((other) =>
      other.backup ? [[other.claim, other.backup.at] as const] : [],
    )
    const confirmed = {
      to: planned.to,
      at: planned.backup?.at ?? null,
      ...(times && { othersAt: Object.fromEntries(times) }),
    }
    planned = requireOk(await client.routes(VOLUME_ROUTES).orderVolume({ ...request, ...confirmed }))
  } else {
    for (const line of lines) context.printNote(line)
  }

  const { message } = await followRequest(client, claim, planned.id, context)
  if (options.json) context.printJson({ ok: true, message })
  else context.print(sanitizeText(message))
}

const LIVE_COPY_NOTE = 'The backup is a live copy, made while the app was writing'
const CAVEATS: Readonly<Record<CopyKind, readonly string[]>> = {
  consistent: [],
  dump: [`${LIVE_COPY_NOTE}: load the dump that it contains.`],
  live: [`${LIVE_COPY_NOTE}.`],
  unfit: [`${LIVE_COPY_NOTE}: a database in it may be corrupt.`],
}

function summaryLines(claim: string, { from, to, backup, source }: PlannedOperation, now: Date): string[] {
  if (source !== undefined) {
    return [
      `${claim} will be restored on ${to} with a copy of ${source.path} from ${source.machine}. Its current data is set aside.`,
    ]
  }
  if (backup === null && from === to) return [`${claim} is already on ${to}.`]
  if (backup === null) {
    return [
      `${claim} moves from ${from} to ${to}. Its app is down while the last changes are copied. If rsync is unavailable, the app is down for the whole transfer.`,
    ]
  }
  return [
    `The backup is ${durationText(now.getTime() - backup.at)} old: ${timeText(backup.at)}, ${sizeText(backup.bytes)}, on ${backup.place}.`,
    ...CAVEATS[backup.kind],
    `${claim} will be restored on ${to}, without the changes made since the backup. Its current data is set aside.`,
  ]
}

/** Says what happens to the other claims of the same pods. The warnings cover those that a restore leaves as they are. */
const otherClaimLines = ({ others = [] }: PlannedOperation): string[] =>
  others.flatMap(({ claim, from, to, backup }) => {
    if (backup === null)
      return from === to ? [] : `${claim} belongs to the same pods, and moves along from ${from} to ${to}.`
    return [
      `${claim} belongs to the same pods, and is restored too, from its backup of ${timeText(backup.at)}.`,
      ...CAVEATS[backup.kind],
    ]
  })

function planLines(claim: string, planned: PlannedOperation, now: Date): string[] {
  const { pods, warnings } = planned
  return [
    ...summaryLines(claim, planned, now),
    ...otherClaimLines(planned),
    ...(pods.length === 0 ? [] : [`These pods are replaced: ${joinNames(pods)}.`]),
    ...warnings.map((warning) => `warning: ${warning}`),
  ]
}
