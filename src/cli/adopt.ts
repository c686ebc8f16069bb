import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from './framework/context.ts'
import { CliError } from './framework/errors.ts'
import { plain } from './terminal/plain.ts'

const HELP = `
Only for a disk that was moved into this machine. If it was copied, run \`muster reset\` on the copy. Otherwise two
machines have the same identity.

Exit codes: 0 done, 1 there is nothing to adopt or it failed, 2 wrong usage, 3 no daemon answers. With --json
{"ok": true, "message"}.`

export function addAdopt(program: Command, context: Context): void {
  withSocket(withJson(program.command('adopt')))
    .summary('accept a disk that was moved into this machine')
    .description('Unblocks a node whose disk was moved here from another machine on purpose.')
    .addHelpText('after', HELP)
    .action((options: JsonOption & SocketOption) => adopt(options, context))
}

async function adopt(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const { ok, message, hint } = await context.connect(options).adopt()
  if (!ok)
    throw new CliError(
      'MUSTER_E_REFUSED',
      message,
      hint ?? '`muster status` says what this node is waiting for',
    )
  if (options.json) context.printJson({ ok, message })
  else context.print(plain(message))
}
