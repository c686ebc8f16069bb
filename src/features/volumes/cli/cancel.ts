/** Implements `muster volume cancel`. */
import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { VOLUME_ROUTES } from '../api.ts'
import { requireOk } from './follow.ts'
import { CLAIM_HELP, parseClaim } from './text.ts'

const HELP = `
Exit codes: 0 success, 1 the new data is already being put in place, 2 wrong usage, 3 no daemon answers. With --json
{"ok": true, "message"}.`

export function addVolumeCancel(volume: Command, context: Context): void {
  withSocket(withJson(volume.command('cancel')))
    .argument('<claim>', CLAIM_HELP)
    .summary('cancel a running backup, restore or move')
    .description(
      'Cancels the backup, restore or move that is running for a volume. The volume keeps its data and stays on its current machine.',
    )
    .addHelpText('after', HELP)
    .action(async (claimArg: string, options: JsonOption & SocketOption) => {
      const claim = parseClaim(claimArg)
      const { others = [] } = requireOk(
        await context.connect(options).routes(VOLUME_ROUTES).orderVolume({ kind: 'cancel', claim }),
      )
      const claims = joinNames([claim, ...others.map((other) => other.claim)])
      const message = `the servers are cancelling any job for ${claims}; \`muster volume list\` shows when it has ended`
      if (options.json) context.printJson({ ok: true, message })
      else context.print(message)
    })
}
