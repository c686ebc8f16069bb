/** Registers `muster config` and its subcommands. */

import type { Command } from 'commander'
import type { Context } from '../framework/context.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { addConfigApply } from './apply.ts'
import { addConfigCheck } from './check.ts'
import { addConfigEdit } from './edit.ts'
import { addConfigPrint } from './print.ts'
import { addConfigSet } from './set.ts'

export function addConfig(program: Command, context: Context): Command {
  const config = program
    .command('config')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.cluster)
    .summary('check configuration files and change cluster settings')
    .description('Manages the local configuration files and the settings that the whole cluster shares.')
  addConfigCheck(config, context)
  addConfigPrint(config, context)
  addConfigSet(config, context)
  addConfigEdit(config, context)
  addConfigApply(config, context)
  return config
}
