/** Registers `muster node` and its built-in subcommands. */

import type { Command as CliCommand } from 'commander'
import { addClusterCommand } from '../framework/command-spec.ts'
import type { Context } from '../framework/context.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { addNodeList } from './list.ts'
import { NODE_COMMANDS } from './node-commands.ts'

export function addNode(program: CliCommand, context: Context): CliCommand {
  const node = program
    .command('node')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.cluster)
    .summary('manage the machines of the cluster and their roles')
    .description('Manages the machines of the cluster and their roles.')
  addNodeList(node, context)
  for (const [name, spec] of Object.entries(NODE_COMMANDS)) addClusterCommand(node, name, spec, context)
  return node
}
