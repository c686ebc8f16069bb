/** Implements `muster volume list`. */
import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { plainly } from '../../../cli/terminal/plain.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { table } from '../../../cli/terminal/table.ts'
import { durationText } from '../../../host/api/status-text.ts'
import { VOLUME_ROUTES } from '../api.ts'
import type { FoundBackups, ListedVolume, Listing } from '../core/listing.ts'
import { accepted } from './follow.ts'
import { CLAIM_HELP, KIND_TEXT, parseClaim, timeText } from './text.ts'

const HELP = `
A "consistent" backup has the files as they would be after a power failure. A "live" backup was made while the app was
writing. Sizes are those of the backups. Volumes that muster cannot back up are listed below the table.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable. JSON output: {"ok", "volumes": […], "unsaved": […]},
or for one claim {"ok", "backups": […], "silent": […]}.`

export function addVolumeList(volume: Command, context: Context): void {
  withSocket(withJson(volume.command('list')))
    .argument('[claim]', `list the backups of this claim: ${CLAIM_HELP}`)
    .summary('list the volumes, or the backups of one')
    .description('Lists each volume with its machine, its size, and the age of its newest backup.')
    .addHelpText('after', HELP)
    .action(async (word: string | undefined, options: JsonOption & SocketOption) => {
      const client = context.connect(options)
      const found =
        word === undefined
          ? accepted(await client.routes(VOLUME_ROUTES).localVolumes({}))
          : accepted(await client.routes(VOLUME_ROUTES).volumeBackups({ claim: parseClaim(word) }))
      if (options.json) return context.printJson(found)
      const now = context.io.now().getTime()
      context.print(
        ('volumes' in found ? volumeLines(plainly(found), now) : backupLines(plainly(found), now)).join('\n'),
      )
    })
}

function volumeLines({ volumes, unsaved }: Listing, now: number): string[] {
  const row = ({
    claim,
    machine,
    isAlive,
    isScheduled,
    backup,
    places,
    offSite,
    order,
  }: ListedVolume): string[] => [
    claim,
    isAlive ? machine : `${machine} (unreachable)`,
    backup === null ? '' : sizeText(backup.bytes),
    `${backup === null ? 'none' : `${durationText(now - backup.at)} ago`}${isScheduled ? '' : ', switched off'}`,
    backup === null ? '' : KIND_TEXT[backup.kind],
    places.join(', '),
    offSite ? `${durationText(now - offSite.at)} ago` : offSite === null ? 'no' : '',
    order?.progress ?? '',
  ]
  return [
    ...(volumes.length === 0
      ? ['no claim has a local volume']
      : table(
          ['volume', 'machine', 'size', 'backup', 'copy', 'on', 'off site with app', 'now'],
          volumes.map(row),
        )),
    ...unsaved.map(({ name, why }) => `not saved: ${name}: ${why}`),
    ...volumes.flatMap(({ problems }) =>
      problems.flatMap(({ message, hint }) => [`warning: ${message}`, `  hint: ${hint}`]),
    ),
  ]
}

function backupLines({ backups, silent }: FoundBackups, now: number): string[] {
  const alike = Map.groupBy(
    backups.toSorted((a, b) => b.at - a.at),
    ({ at, cluster }) => `${at} ${cluster}`,
  )
  const rows = [...alike.values()].flatMap((copies) =>
    copies
      .slice(0, 1)
      .map(({ at, bytes, kind, machine }) => [
        timeText(at),
        durationText(now - at),
        sizeText(bytes),
        KIND_TEXT[kind],
        machine,
        [...new Set(copies.map(({ place }) => place))].join(', '),
      ]),
  )
  return [
    ...(rows.length === 0
      ? ['no backup was found']
      : table(['made', 'age', 'size', 'copy', 'from', 'on'], rows)),
    ...silent.map(({ name, why }) => `cannot list all backups on ${name}: ${why}`),
  ]
}
