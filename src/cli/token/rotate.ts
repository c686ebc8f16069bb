/** Implements `muster token rotate`. */

import type { Command as CliCommand } from 'commander'
import type { DaemonClient } from '../../host/api/client.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmAndSend,
  withCommandOptions,
  withYesOption,
} from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { KEEP_WAITING, waitFor } from '../framework/query-daemon.ts'
import { sendWhenPossible } from '../framework/send-when-possible.ts'
import { sanitizeText } from '../terminal/sanitize.ts'

interface RotateOptions extends CommandOptions {
  readonly acceptDowntime?: true
}

const QUESTION =
  'The network and k3s get new tokens. k3s restarts on one server after another, then on agents (k0s does not restart). Members keep working, also those that are off now. Machines that join later need the new token.'

const HELP = `
The new token is the last line on stdout, and \`muster token pin\` prints it again. Add it to the configuration of every
machine. Members keep working with the old token, but need the new token if they lose their state.

A server refuses the rotation if it cannot back up the datastore. After the rotation, muster saves a backup with the new
token, and reports which locations have it. The servers can still restore older backups. To restore those in a new
cluster, keep the old token, and pass it with \`muster snapshot restore --token-file FILE\`.

If you have revoked a machine, new machines still need \`muster node approve\`. To admit them automatically again, run
\`muster config set admission open\` after the rotation.
${COMMAND_HELP}

Examples:
  muster token rotate --why "rack-7 was stolen"
  muster token rotate --yes --json | jq -r .token`

export function addTokenRotate(token: CliCommand, context: Context): void {
  withYesOption(withCommandOptions(token.command('rotate')))
    .summary('replace the network token and the k3s tokens')
    .description(
      'Replaces the network token and the k3s tokens, so that the old tokens can no longer be used to join.',
    )
    .option('--accept-downtime', 'continue even if restarting a server makes the API unavailable')
    .addHelpText('after', HELP)
    .action((options: RotateOptions) => rotateToken(options, context))
}

async function rotateToken(options: RotateOptions, context: Context): Promise<void> {
  const client = context.connect(options)
  const { generation } = await client.networkToken()
  const acceptDowntime = options.acceptDowntime ?? false

  const message = await confirmAndSend(
    { verb: 'rotate', acceptDowntime },
    QUESTION,
    options,
    context,
    sendWhenPossible,
  )

  const token = await waitForNewToken(generation, client, context)
  if (options.json) return context.printSecret({ ok: true, message, token })
  context.print(sanitizeText(message))
  context.printNote(
    'This is a secret. Add the new token to the configuration of every machine, including machines that join later.',
  )
  context.printSecret(token)
}

const POLL_INTERVAL_MS = 200
/** How long to wait for the new token to reach this node. An agent has to fetch it from a server. */
const NEW_TOKEN_TIMEOUT_MS = 20_000

function waitForNewToken(oldGeneration: number, client: DaemonClient, { io }: Context): Promise<string> {
  return waitFor({
    request: () => client.networkToken(),
    intervalMs: POLL_INTERVAL_MS,
    check: ({ generation, token }) => (generation > oldGeneration && token !== null ? token : KEEP_WAITING),
    stopSignal: io.timeout(NEW_TOKEN_TIMEOUT_MS),
    onStop(lastError) {
      throw new CliError(
        'MUSTER_E_REFUSED',
        `the tokens were rotated, but ${lastError?.message ?? 'this node does not know the new token yet'}`,
        'to print the new token, wait a moment and run `muster token pin`, preferably on a server',
        {},
        lastError ?? undefined,
      )
    },
  })
}
