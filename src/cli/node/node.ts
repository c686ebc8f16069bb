import type { Command as CliCommand } from 'commander'
import { addClusterCommand } from '../framework/command-spec.ts'
import type { Context } from '../framework/context.ts'
import { addNodeList } from './list.ts'
import { NODE_COMMANDS } from './node-commands.ts'

export function addNode(program: CliCommand, context: Context): CliCommand {
  const node = program
    .command('node')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .summary('list, approve, promote, demote, remove, revoke, replace and reset machines')
    .description('The machines of the cluster, and their roles.')
  addNodeList(node, context)
  for (const [verb, offer] of Object.entries(NODE_COMMANDS)) addClusterCommand(node, verb, offer, context)
  return node
}
