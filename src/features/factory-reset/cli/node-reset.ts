/** Implements `muster node reset`: prepares the machine and removes it. The machine then erases its own data. */

import { randomBytes } from 'node:crypto'
import type { Command as CliCommand } from 'commander'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmAndSend,
  findMachines,
  REASON_LENGTH_MAX,
  readReasonAndKey,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import {
  ACCEPT_DATA_LOSS_HELP,
  ALLOW_UNCHECKED_HELP,
  fetchDepartureWarnings,
  previewDeparture,
} from '../../../cli/framework/departure.ts'
import { didYouMeanHint } from '../../../cli/framework/did-you-mean.ts'
import { SKIP_DRAIN_HELP } from '../../../cli/framework/drain.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { beforeDeparture } from '../../../cli/framework/feature.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { FACTORY_RESET_ROUTES } from '../api.ts'

const HELP = `
The machine is drained and leaves the cluster as with \`muster node remove\`. A server can leave only while the other
servers form a healthy majority. The machine then reboots, ERASES ITS DATA, and joins as a new agent. Its operating system
and cloud-config are kept.

First, muster backs up the machine's volumes, and hands the backups that it stores over to the servers that stay. If that
is impossible, or muster cannot check the data, the command stops unless you pass --accept-data-loss.

Factory reset works with muster's own image and with Kairos. To reset an unreachable machine, select the reset entry in
its boot menu.
${COMMAND_HELP}

Example:
  muster --cluster shop-12 node reset node-3f2a --why "its disk is full of old images"`

export function addNodeReset(node: CliCommand, context: Context): void {
  withYesOption(withCommandOptions(node.command('reset')))
    .summary('erase a machine’s data (factory reset); it then rejoins as a new node')
    .description(
      'Performs a factory reset: the machine leaves the cluster, erases its data, and joins as a new node.',
    )
    .argument('<node>', 'a machine name or ID prefix')
    .option('--accept-data-loss', ACCEPT_DATA_LOSS_HELP)
    .option('--allow-unchecked', ALLOW_UNCHECKED_HELP)
    .option('--skip-drain', SKIP_DRAIN_HELP)
    .addHelpText('after', HELP)
    .action((nodeArg: string, options: CommandOptions) => reset(nodeArg, options, context))
}

async function reset(nodeArg: string, options: CommandOptions, context: Context): Promise<void> {
  const { why: userReason } = readReasonAndKey(options, context)
  if (options.yes !== true) requireTerminalOrYes(context.io)

  const client = context.connect(options)
  const status = await client.status()
  const machine = memberNamed(nodeArg, status)
  const { id, name, role } = machine
  const serverCount = status.nodes.filter((node) => node.role === 'server').length
  if (role === 'server' && serverCount === 1) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `${name} is the only server, so a factory reset would destroy the cluster`,
      'make another machine a server first, with `muster node promote NAME`. To erase the whole cluster instead, select the reset entry in each machine’s boot menu',
    )
  }

  // Without a reset ID, this is a dry run, which finds out whether and how the machine can be reset.
  const { way: method } = await prepare(machine, null, client)
  if (options.yes !== true) await beforeDeparture(client, name, context)
  const effects = [
    ...(await previewDeparture(client, status, 'erase', machine, options)),
    ...(await fetchDepartureWarnings(client, [id])),
  ]

  if (options.yes === true) {
    for (const line of effects) context.printNote(line)
  } else {
    const question = [
      `${name} (${role}) leaves the cluster permanently, and ALL ITS DATA IS ERASED. Then it joins as a new agent.`,
      ...(method === 'kairos' ? ['Kairos also goes back to the system in its recovery slot.'] : []),
      ...(role === 'server' && serverCount <= 3
        ? ['Until another machine is a server, the cluster cannot tolerate a server failure.']
        : []),
      ...effects,
    ]
    await confirm(question.join('\n'), context.io)
  }

  const resetId = randomBytes(4).toString('hex')
  await prepare(machine, resetId, client)
  const reason =
    userReason == null ? 'factory reset' : `factory reset: ${userReason}`.slice(0, REASON_LENGTH_MAX)
  const command = { verb: 'remove', node: id, reset: resetId } as const
  const removal = await confirmAndSend(command, null, { ...options, why: reason }, context)
  context.printNote(sanitizeText(removal))

  const message = `${name} leaves the cluster, and then reboots and erases its data`
  if (options.json) return context.printJson({ ok: true, message })
  context.print(sanitizeText(message))

  const commandPrefix = context.cluster() === null ? 'muster' : `muster --cluster ${context.cluster()}`
  const promoteHint =
    role === 'server' ? `, and \`${commandPrefix} node promote NAME\` makes it a server again` : ''
  context.printNote(
    `\`${commandPrefix} status\` shows the reset machine once it has rejoined or is waiting for approval${promoteHint}.`,
  )
}

function memberNamed(nodeArg: string, { nodes }: StatusDocument): StatusNode {
  const members = nodes.filter(({ role }) => role !== 'pending')
  // An exact name takes precedence over an ID prefix.
  const exact = members.filter(({ name }) => name === nodeArg)
  const [machine, ...otherMatches] = exact.length > 0 ? exact : findMachines(nodeArg, members)
  if (machine !== undefined && otherMatches.length === 0) return machine

  const names = members.map(({ name }) => name)
  throw machine === undefined
    ? new CliError(
        'MUSTER_E_REFUSED',
        `no machine is called ${nodeArg}`,
        didYouMeanHint(nodeArg, names, 'machines'),
      )
    : new CliError(
        'MUSTER_E_REFUSED',
        `${nodeArg} matches several machines`,
        'specify the full machine name, or a longer prefix of the node ID',
      )
}

async function prepare(
  { id }: StatusNode,
  resetId: string | null,
  client: DaemonClient,
): Promise<{ readonly way: string }> {
  const answer = await client.routes(FACTORY_RESET_ROUTES).prepareReset({ node: id, mark: resetId })
  if (answer.ok) return answer
  throw new CliError('MUSTER_E_REFUSED', `${answer.message}; nothing was changed`, answer.hint)
}
