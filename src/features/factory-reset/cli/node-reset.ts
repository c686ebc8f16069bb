/** `muster node reset`: has the machine prepare, then removes it. host/os/factory-reset does the rest there. */

import { randomBytes } from 'node:crypto'
import type { Command as CliCommand } from 'commander'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmAndSend,
  machinesNamed,
  reasonAndKeyOf,
  WHY_MAX,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { ALLOW_UNCHECKED_HELP, featureWarnings, previewDeparture } from '../../../cli/framework/departure.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { beforeDeparture } from '../../../cli/framework/feature.ts'
import { nearest } from '../../../cli/framework/nearest.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import { has } from '../../../core/base/levels.ts'
import { oldResetReason } from '../../../core/old-formats/plan.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import { hasKubernetes } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { FACTORY_RESET_ROUTES } from '../api.ts'

const HELP = `
The machine leaves the cluster as with \`muster node remove\`: a server only while the others are a healthy majority. Then it
reboots, ERASES ITS DATA with all volumes and backups on it, and joins as a new agent. It keeps its system and its
cloud-config. You see its volumes first, and are asked.

This works with muster's own image and with Kairos. For a machine that does not answer, choose the reset in its boot menu.
${COMMAND_HELP}

Example:
  muster --cluster shop-12 node reset node-3f2a --why "its disk is full of old images"`

export function addNodeReset(node: CliCommand, context: Context): void {
  withYesOption(withCommandOptions(node.command('reset')))
    .summary('erase a machine’s data, and let it join as a new one')
    .description('A factory reset: the machine leaves the cluster, erases its data, and joins as a new one.')
    .argument('<node>', 'its name, or the beginning of its ID')
    .option('--allow-unchecked', ALLOW_UNCHECKED_HELP)
    .addHelpText('after', HELP)
    .action((word: string, options: CommandOptions) => reset(word, options, context))
}

async function reset(word: string, options: CommandOptions, context: Context): Promise<void> {
  const { why } = reasonAndKeyOf(options, context)
  if (options.yes !== true) requireTerminalOrYes(context.io)
  const client = context.connect(options)
  const status = await client.status()
  const machine = memberNamed(word, status)
  const { id, name, role } = machine
  const servers = status.nodes.filter((each) => each.role === 'server').length
  if (role === 'server' && servers === 1)
    throw new CliError(
      'MUSTER_E_REFUSED',
      `${name} is the only server`,
      'make another machine a server first, with `muster node promote NAME`; or, to end the cluster, choose the reset in each machine’s boot menu',
    )
  const { way } = await prepare(machine, null, client)
  if (options.yes !== true) await beforeDeparture(client, name, context)
  const volumes = await previewDeparture(client, status, 'erase', machine, options.allowUnchecked)
  if (volumes.length === 0 && hasKubernetes(status))
    volumes.push('Kubernetes knows no volume that only this machine has.')
  const effects = [...volumes, ...(await featureWarnings(client, [id]))]
  if (options.yes === true) for (const line of effects) context.remark(line)
  else {
    const question = [
      `${name} (${role}) leaves the cluster for good, and ALL ITS DATA IS ERASED, with the backups on it. Then it joins as a new agent.`,
      ...(way === 'kairos' ? ['Kairos also goes back to the system in its recovery slot.'] : []),
      ...(role === 'server' && servers <= 3
        ? ['Until another machine is a server, the cluster survives no failure.']
        : []),
      ...effects,
    ]
    await confirm(question.join('\n'), context.io)
  }
  const mark = randomBytes(4).toString('hex')
  await prepare(machine, mark, client)
  const hasField = has(status.cluster, 'command.remove.reset')
  const reason = [hasField ? 'factory reset' : oldResetReason(mark), why ?? []]
    .flat()
    .join(': ')
    .slice(0, WHY_MAX)
  const command = { verb: 'remove', node: id, ...(hasField && { reset: mark }) } as const
  await confirmAndSend(command, null, { ...options, why: reason }, context)
  const message = `${name} leaves the cluster, and then reboots and erases its data`
  if (options.json) return context.printJson({ ok: true, message })
  context.print(plain(message))
  const muster = context.cluster() === null ? 'muster' : `muster --cluster ${context.cluster()}`
  const promote = role === 'server' ? `, and \`${muster} node promote NAME\` makes it a server again` : ''
  context.remark(
    `\`${muster} status\` shows the new machine when it is back, or waits for approval${promote}.`,
  )
}

function memberNamed(word: string, { nodes }: StatusDocument): StatusNode {
  const members = nodes.filter(({ role }) => role !== 'pending')
  // A name wins over the beginning of an ID.
  const exact = members.filter(({ name }) => name === word)
  const [machine, ...others] = exact.length > 0 ? exact : machinesNamed(word, members)
  if (machine !== undefined && others.length === 0) return machine
  const names = members.map(({ name }) => name)
  throw machine === undefined
    ? new CliError('MUSTER_E_REFUSED', `no machine is called ${word}`, nearest(word, names, 'machines'))
    : new CliError(
        'MUSTER_E_REFUSED',
        `${word} could be several machines`,
        'write the whole name, or more of the ID',
      )
}

async function prepare(
  { id, name }: StatusNode,
  mark: string | null,
  client: DaemonClient,
): Promise<{ readonly way: string }> {
  const answer = await client.routes(FACTORY_RESET_ROUTES).prepareReset({ node: id, mark })
  if (answer.ok) return answer
  const hint = answer.hint.replace('remove NAME', () => `remove ${name}`)
  throw new CliError('MUSTER_E_REFUSED', `${answer.message}; nothing was changed`, hint)
}
