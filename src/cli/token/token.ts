/** Registers `muster token` and its subcommands. */

import type { Command } from 'commander'
import type { Context } from '../framework/context.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { addTokenInspect } from './inspect.ts'
import { addTokenNew } from './new.ts'
import { addTokenPin } from './pin.ts'
import { addTokenRotate } from './rotate.ts'

export function addToken(program: Command, context: Context): Command {
  const token = program
    .command('token')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.setup)
    .summary('generate, inspect, pin and rotate network tokens')
    .description('Manages the network token, which is the secret that all machines of a network share.')
  addTokenNew(token, context)
  addTokenInspect(token, context)
  addTokenPin(token, context)
  addTokenRotate(token, context)
  return token
}
