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
import { agoText, durationText } from '../../../host/api/status-text.ts'
import { VOLUME_ROUTES } from '../api.ts'
import type { FoundBackups, ListedVolume, NamedReason, VolumeListing } from '../core/listing.ts'
import { hasShrunk, newestFirst } from '../core/snapshots.ts'
import { requireOk } from './follow.ts'
import { CLAIM_HELP, COPY_KIND_TEXT, parseClaim, timeText } from './text.ts'

const HELP = `
A "consistent" backup has the files as they would be after a power failure. A "live" backup was made while the app was
writing. Sizes are those of the backups. Volumes that muster cannot back up are listed below the table.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable. JSON output: {"ok", "volumes": […], "unsaved": […]},
or for one claim {"ok", "backups": […], "silent": […]}. With --deleted and --set-aside, "claims" and "copies" replace
"backups". "silent" names the machines and stores that could not be listed.`

export function addVolumeList(volume: Command, context: Context): void {
  withSocket(withJson(volume.command('list')))
    .argument('[claim]', `list the backups of this claim: ${CLAIM_HELP}`)
    .summary('list the volumes, or one volume’s backups')
    .description('Lists each volume with its machine, its size, and the age of its newest backup.')
    .option('--deleted', 'list the deleted claims that still have backups, and those backups')
    .option('--set-aside', 'list the copies that restores and moves have set aside')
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
    return printResult(requireOk(await api.setAsideCopies()), ({ copies, silent: unlisted }) => {
      const rows = copies.map(({ machine, bytes, path }) => [machine, sizeText(bytes), path])
      return [
        ...(rows.length === 0
          ? ['no set-aside copy was found']
          : formatTable(['machine', 'size', 'path'], rows)),
        ...unlisted.map(incompleteListWarning),
      ]
    })
  }

  if (!options.deleted) return printResult(requireOk(await api.localVolumes({})), volumeLines)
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

/** Formats the age of the off-site backup. The text is empty if an older daemon does not report that backup. */
function offSiteText(offSite: ListedVolume['offSite'], now: number): string {
  if (offSite) return agoText(now - offSite.at)
  return offSite === null ? 'no' : ''
}

function volumeLines({ volumes, unsaved, notCopied = [] }: VolumeListing, now: number): string[] {
  const row = ({
    claim,
    machine,
    isAlive,
    isScheduled,
    backup,
    places: locations,
    offSite,
    order: request,
  }: ListedVolume): string[] => [
    claim,
    isAlive ? machine : `${machine} (unreachable)`,
    backup === null ? '' : sizeText(backup.bytes),
    `${backup === null ? 'none' : agoText(now - backup.at)}${isScheduled ? '' : ', switched off'}`,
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
          ['volume', 'machine', 'size', 'backup', 'copy', 'on', 'off site with app', 'now'],
          volumes.map(row),
        )),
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
