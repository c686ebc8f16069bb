import type { Command as CliCommand } from 'commander'
import { stageWord } from '../../core/plan/plan.ts'
import type { StatusNode } from '../../core/status/status.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../framework/context.ts'
import { plainly } from '../terminal/plain.ts'
import { table } from '../terminal/table.ts'

const HELP = `
Machines with the role pending have the token, and are not members yet. If newcomers need approval,
\`muster node approve NAME\` lets them in. With --json {"apiVersion", "nodes": […]}, nodes as in \`muster status --json\`.

Exit codes: 0 fine, 1 it failed, 2 wrong usage, 3 no daemon answers.`

export function addNodeList(node: CliCommand, context: Context): void {
  withSocket(withJson(node.command('list')))
    .summary('show the machines, and those that wait to join')
    .description('Shows the machines of the cluster, and those that wait to join.')
    .addHelpText('after', HELP)
    .action((options: JsonOption & SocketOption) => list(options, context))
}

async function list(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const { nodes } = await context.connect(options).status()
  if (options.json) return context.printJson({ apiVersion: 'muster/v1', nodes })
  if (nodes.length === 0) return context.print('no machines in sight')
  const [header = '', ...lines] = table(
    ['name', 'role', 'stage', 'address', 'alive', 'id'],
    plainly(nodes).map(row),
  )
  context.print([context.terminal.faint(header), ...lines].join('\n'))
}

const row = ({ name, role, stage, address, alive, id }: StatusNode): string[] => [
  name,
  role,
  stage === null ? '-' : stageWord(stage),
  address ?? '-',
  alive ? 'yes' : 'no',
  id,
]
