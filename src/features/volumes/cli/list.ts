/** Implements `muster volume list`. */

import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { sanitizeDeep } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { formatTable } from '../../../cli/terminal/table.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { standbyRisks, standbyText } from '../../../core/status/apps/standbys.ts'
import { agoText, durationText } from '../../../host/api/status-text.ts'
import { VOLUME_ROUTES } from '../api.ts'
import { originText, type VolumeCopy } from '../core/copies.ts'
import type { FoundBackups, ListedVolume, NamedReason, VolumeListing } from '../core/listing.ts'
import { hasShrunk, newestFirst } from '../core/snapshots.ts'
import { requireOk } from './follow.ts'
import { CLAIM_HELP, COPY_KIND_TEXT, parseClaim, timeText } from './text.ts'

const HELP = `
A "consistent" backup has the files as they would be after a power failure. A "live" backup was made while the app was
writing. Sizes are those of the backups. Volumes that muster cannot back up are listed below the table.

A second table lists the directories that no app uses: copies that a restore, move or failover has set aside, and
unclaimed directories. Only the original of a completed move is known to have no writes that exist nowhere else.
\`muster volume restore\` and \`muster volume get\` read these directories with --from.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable. JSON output: {"ok", "volumes": […], "unsaved": […],
"unprotected": […], "copies": […], "unclaimed": […], "silent": […]}, without the first three lists for --set-aside. For
one claim it is {"ok", "backups": […], "silent": […]}, and with --deleted, "claims" replaces "backups". "silent" names
the machines and stores that could not be listed. "unprotected" has the claims with the failover annotation whose
volumes muster cannot copy. Each of the "copies" has "isHarmless" and "origin": {"reason", "lostWrites"}.`

export function addVolumeList(volume: Command, context: Context): void {
  withSocket(withJson(volume.command('list')))
    .argument('[claim]', `list the backups of this claim: ${CLAIM_HELP}`)
    .summary('list the volumes, or one volume’s backups')
    .description('Lists each volume with its machine, its size, and the age of its newest backup.')
    .option('--deleted', 'list the deleted claims that still have backups, and those backups')
    .option('--set-aside', 'list only the set-aside and unclaimed directories, with their sizes')
    .addHelpText('after', HELP)
    .action((claimArg: string | undefined, options: Options) => list(claimArg, options, context))
}

interface Options extends JsonOption, SocketOption {
  readonly deleted?: true
  readonly setAside?: true
}

async function list(claimArg: string | undefined, options: Options, context: Context): Promise<void> {
  if ([claimArg, options.deleted, options.setAside].filter(Boolean).length > 1) {
    throw new UsageError(
      'a claim name, --deleted and --set-aside cannot be combined',
      'specify only one of these arguments',
    )
  }

  const api = context.connect(options).routes(VOLUME_ROUTES)

  const printResult = <T>(result: T, lines: (result: T, now: number) => string[]): void =>
    options.json
      ? context.printJson(result)
      : context.print(lines(sanitizeDeep(result), context.io.now().getTime()).join('\n'))

  if (claimArg !== undefined) {
    return printResult(requireOk(await api.volumeBackups({ claim: parseClaim(claimArg) })), backupLines)
  }
  if (options.setAside) {
    return printResult(requireOk(await api.setAsideCopies({})), (found) =>
      copyLines(found, ['no set-aside copy or unclaimed directory was found']),
    )
  }

  if (!options.deleted) {
    const listing = requireOk(await api.localVolumes({}))
    const found = await api.setAsideCopies({ brief: '1' }).then(requireOk).catch(unlistedCopies)
    return printResult({ ...listing, ...found }, (result, now) => [
      ...volumeLines(result, now),
      ...copyLines(result, []),
    ])
  }

  const deleted = requireOk(await api.deletedClaims())
  const withBackups = async (claim: string) => ({ claim, ...requireOk(await api.volumeBackups({ claim })) })
  printResult(
    { ...deleted, claims: await Array.fromAsync(deleted.claims, withBackups) },
    ({ claims, silent: unlisted }, now) => [
      claims
        .map((claimBackups) => [claimBackups.claim, ...backupLines(claimBackups, now)].join('\n'))
        .join('\n\n') || 'no backups of deleted claims were found',
      ...unlisted.map(incompleteListWarning),
    ],
  )
}

const incompleteListWarning = ({ name, why: reason }: NamedReason): string =>
  `warning: the list from ${name} is incomplete: ${reason}`

interface FoundCopies {
  readonly copies: readonly VolumeCopy[]
  readonly unclaimed?: readonly VolumeCopy[] | undefined
  readonly silent: readonly NamedReason[]
}

/** The volumes are listed even if their copies cannot be, for example because the operator's key may only read. */
const unlistedCopies = (error: unknown): FoundCopies => ({
  copies: [],
  unclaimed: [],
  silent: [{ name: 'all machines', why: errorText(error) }],
})

function copyLines(
  { copies, unclaimed = [], silent: unlisted }: FoundCopies,
  ifNone: readonly string[],
): string[] {
  const toRow =
    (state: string) =>
    ({ machine, bytes, path, claim = '', origin }: VolumeCopy) => [
      machine,
      bytes === undefined ? '' : sizeText(bytes),
      path,
      state,
      claim,
      origin === undefined ? '' : originText(origin),
    ]

  const rows = [...copies.map(toRow('set aside')), ...unclaimed.map(toRow('unclaimed'))]
  return [
    ...(rows.length === 0
      ? ifNone
      : formatTable(['machine', 'size', 'path', 'state', 'of volume', 'contents'], rows)),
    ...unlisted.map(incompleteListWarning),
  ]
}

const backupText = (backup: ListedVolume['backup'], now: number): string =>
  backup === null ? 'none' : agoText(now - backup.at)

const offSiteText = (offSite: ListedVolume['offSite'], now: number): string =>
  offSite ? agoText(now - offSite.at) : 'no'

function volumeLines(
  { volumes, unsaved, unprotected = [], notCopied = [] }: VolumeListing,
  now: number,
): string[] {
  const row = ({
    claim,
    machine,
    isAlive,
    isScheduled,
    isAwaitingRestore,
    backup,
    places: locations,
    offSite,
    failover,
    order: request,
  }: ListedVolume): string[] => [
    claim,
    isAlive ? machine : `${machine} (unreachable)`,
    failover === undefined ? '' : standbyText(failover),
    backup === null ? '' : sizeText(backup.bytes),
    `${isAwaitingRestore ? 'unknown' : backupText(backup, now)}${isScheduled ? '' : ', switched off'}`,
    backup === null ? '' : COPY_KIND_TEXT[backup.kind],
    locations.join(', '),
    offSiteText(offSite, now),
    request?.progress ?? '',
  ]

  const warnings = [...volumes.flatMap(({ problems }) => problems), ...notCopied]
  return [
    ...(volumes.length === 0
      ? ['no claim has a local volume']
      : formatTable(
          ['volume', 'machine', 'standby', 'size', 'backup', 'copy', 'on', 'off site with app', 'now'],
          volumes.map(row),
        )),
    ...standbyRisks([...volumes.flatMap(({ failover }) => failover ?? []), ...unprotected]).map(
      (risk) => `at risk: ${risk}`,
    ),
    ...unsaved.map(({ name, why: reason }) => `not saved: ${name}: ${reason}`),
    ...warnings.flatMap(({ message, hint }) => [`warning: ${message}`, `  hint: ${hint}`]),
  ]
}

function backupLines({ backups, silent: unlisted }: FoundBackups, now: number): string[] {
  const sorted = newestFirst(backups)
  const copiesByBackup = Map.groupBy(sorted, ({ at, cluster }) => `${at} ${cluster}`)
  const rows = [...copiesByBackup.values()].flatMap((copies) =>
    copies
      .slice(0, 1)
      .map((backup) => [
        timeText(backup.at),
        durationText(now - backup.at),
        `${sizeText(backup.bytes)}${hasShrunk(backup) ? ' (shrunk)' : ''}`,
        COPY_KIND_TEXT[backup.kind],
        `${backup.machine}${backup.volume === sorted[0]?.volume ? '' : ' (earlier claim)'}`,
        [...new Set(copies.map(({ place }) => place))].join(', '),
      ]),
  )

  return [
    ...(rows.length === 0
      ? ['no backup was found']
      : formatTable(['made', 'age', 'size', 'copy', 'from', 'on'], rows)),
    ...unlisted.map(incompleteListWarning),
  ]
}
