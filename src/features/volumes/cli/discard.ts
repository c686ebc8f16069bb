/** Implements `muster volume discard`. */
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
import { VOLUME_ROUTES } from '../api.ts'
import { requireOk } from './follow.ts'

const HELP = `
Exit codes: 0 success, 1 failed or cancelled, 2 usage error, 3 daemon unreachable. JSON output: {"ok": true}.`

export function addVolumeDiscard(volume: Command, context: Context): void {
  withYesOption(withSocket(withJson(volume.command('discard'))))
    .argument('<node>', 'the machine that has the copy')
    .argument('<path>', 'the path that `muster volume list --set-aside` shows')
    .summary('delete a set-aside or unclaimed volume directory')
    .description(
      'Deletes a directory that a restore, move or failover set aside, or a volume directory that no claim uses.',
    )
    .addHelpText('after', HELP)
    .action(async (machine: string, path: string, options: JsonOption & SocketOption & { yes?: true }) => {
      if (!options.yes) {
        requireTerminalOrYes(context.io)
        await confirm(
          `This permanently deletes ${path} on ${machine}. It may contain writes that exist nowhere else.`,
          context.io,
        )
      }

      const result = requireOk(
        await context
          .connect(options)
          .routes(VOLUME_ROUTES)
          .discardCopy({ machine, path: path.replace(/\b\/$/, '') }),
      )
      if (options.json) context.printJson(result)
      else context.print(sanitizeText(`deleted ${path} on ${machine}`))
    })
}
