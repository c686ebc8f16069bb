/** Implements `muster node list`. */

import type { Command as CliCommand } from 'commander'
import { stageLabel } from '../../core/plan/vocabulary.ts'
import type { StatusNode } from '../../core/status/status.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../framework/context.ts'
import { sanitizeDeep } from '../terminal/sanitize.ts'
import { tableText } from '../terminal/table.ts'

const HELP = `
A machine with the role "pending" has the token but is not a member yet. If new machines need approval, admit it with
\`muster node approve NAME\`.

JSON output: {"apiVersion", "nodes": […]}, in the same format as \`muster status --json\`.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addNodeList(node: CliCommand, context: Context): void {
  withSocket(withJson(node.command('list')))
    .summary('list the members and the machines waiting to join')
    .description('Lists the members of the cluster and the machines that are waiting to join.')
    .addHelpText('after', HELP)
    .action((options: JsonOption & SocketOption) => listNodes(options, context))
}

async function listNodes(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const { nodes } = await context.connect(options).status()
  if (options.json) return context.printJson({ apiVersion: 'muster/v1', nodes })
  if (nodes.length === 0) return context.print('no machines discovered')
  context.print(
    tableText(
      ['name', 'role', 'stage', 'address', 'alive', 'id'],
      sanitizeDeep(nodes).map(nodeRow),
      context.terminal,
    ),
  )
}

const nodeRow = ({ name, role, stage, unready, address, alive, id }: StatusNode): string[] => [
  name,
  role,
  stage === null ? '-' : stageLabel(stage, unready),
  address ?? '-',
  alive ? 'yes' : 'no',
  id,
]
