/** Implements `muster volume save`. */
import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { VOLUME_ROUTES } from '../api.ts'
import { followRequest, requireOk } from './follow.ts'
import { CLAIM_HELP, COPY_KIND_TEXT, parseClaim } from './text.ts'

type Options = JsonOption & SocketOption & { readonly acceptSize?: true }

const HELP = `
Exit codes: 0 success, 1 the backup failed or has a problem, 2 usage error, 3 daemon unreachable. JSON output:
{"ok": true, "volume"}.`

export function addVolumeSave(volume: Command, context: Context): void {
  withSocket(withJson(volume.command('save')))
    .argument('<claim>', CLAIM_HELP)
    .summary('back up a volume now')
    .description('Backs up a volume and the other local claims of its pods now, as a scheduled backup does.')
    .option(
      '--accept-size',
      'confirm that the volume has shrunk on purpose, so that restores default to this backup',
    )
    .addHelpText('after', HELP)
    .action((claimArg: string, options: Options) => save(parseClaim(claimArg), options, context))
}

async function save(claim: string, options: Options, context: Context): Promise<void> {
  const client = context.connect(options)
  const { id } = requireOk(
    await client.routes(VOLUME_ROUTES).orderVolume({ kind: 'save', claim, acceptsSize: options.acceptSize }),
  )
  const { message, volume } = await followRequest(client, claim, id, context)

  const {
    backup,
    places: locations,
    problems: [problem],
  } = volume
  const pauseText = backup?.pausedMs ? `, paused for ${backup.pausedMs} ms` : ''
  const summary =
    backup === null
      ? message
      : `${message}: ${sizeText(backup.bytes)}, ${COPY_KIND_TEXT[backup.kind]}${pauseText}; on ${locations.join(', ')}`

  if (problem !== undefined) {
    throw new CliError('MUSTER_E_REFUSED', `${summary}; but ${problem.message}`, problem.hint, { volume })
  }
  if (options.json) context.printJson({ ok: true, volume })
  else context.print(sanitizeText(summary))
}
