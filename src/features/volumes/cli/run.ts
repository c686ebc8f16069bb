/** Implements `muster volume run`. */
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
import { VOLUME_ROUTES } from '../api.ts'
import { requireOk } from './follow.ts'
import { CLAIM_HELP, parseClaim } from './text.ts'

const HELP = `
Run it on the machine that reports volume.fenced. When that machine reaches the servers again, muster protects the
claim again. If the claim has failed over meanwhile, muster stops the pods here, and sets their data aside.

Exit codes: 0 success, 1 failed or cancelled, 2 usage error, 3 daemon unreachable. JSON output: {"ok": true}.`

export function addVolumeRun(volume: Command, context: Context): void {
  withYesOption(withSocket(withJson(volume.command('run'))))
    .argument('<claim>', CLAIM_HELP)
    .summary('run an app that muster has stopped for lack of a quorum')
    .description(
      'Lets the pods of a claim with the annotation muster.dev/failover restart on a disconnected machine.',
    )
    .addHelpText('after', HELP)
    .action(async (claimArg: string, options: JsonOption & SocketOption & { yes?: true }) => {
      const claim = parseClaim(claimArg)
      if (!options.yes) {
        requireTerminalOrYes(context.io)
        await confirm(
          `If the other machines are running, ${claim} may have failed over. The app would then run twice, and its two copies of the data would differ.`,
          context.io,
        )
      }

      const result = requireOk(await context.connect(options).routes(VOLUME_ROUTES).runVolume({ claim }))
      if (options.json) context.printJson(result)
      else context.print(`the pods of ${claim} run on this machine without a lease`)
    })
}
