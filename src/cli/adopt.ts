/** Implements `muster adopt`, which accepts a disk that was moved to other hardware. */

import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from './framework/context.ts'
import { CliError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { sanitizeText } from './terminal/sanitize.ts'

const HELP = `
Use this command only if the disk was moved. If the disk was cloned, run \`muster reset\` on the clone instead, because
two machines must not share an identity.

Exit codes: 0 success, 1 failure or nothing to adopt, 2 usage error, 3 daemon unreachable. JSON output:
{"ok": true, "message"}.`

export function addAdopt(program: Command, context: Context): void {
  withSocket(withJson(program.command('adopt')))
    .helpGroup(HELP_GROUPS.repair)
    .summary('accept a disk that was moved into this machine')
    .description(
      'Confirms that this disk was intentionally moved from another machine, so that the node can start.',
    )
    .addHelpText('after', HELP)
    .action((options: JsonOption & SocketOption) => adopt(options, context))
}

async function adopt(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const { ok, message, hint } = await context.connect(options).adopt()
  if (!ok) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      message,
      hint ?? '`muster status` shows what this node is waiting for',
    )
  }

  if (options.json) context.printJson({ ok, message })
  else context.print(sanitizeText(message))
}
