/** Sends a command about the cluster: who and why, the question, the signature, the answer. */
import { hostname, userInfo } from 'node:os'
import type { Command as CliCommand } from 'commander'
import { digest } from '../../core/base/ids.ts'
import { FIRST_LEVEL, levelOf } from '../../core/base/levels.ts'
import { type Command, type CommandAnswer, levelOfCommand } from '../../core/plan/commands.ts'
import type { StatusNode } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import type { OperatorKey } from '../operator/operator-key.ts'
import { confirm, requireTerminalOrYes } from '../terminal/confirm.ts'
import { plain } from '../terminal/plain.ts'
import {
  type Context,
  type JsonOption,
  type KeyOption,
  type SocketOption,
  withJson,
  withSocket,
} from './context.ts'
import { CliError, UsageError } from './errors.ts'
import { raiseLines } from './level-question.ts'
import { nearest } from './nearest.ts'

export interface CommandOptions extends JsonOption, KeyOption, SocketOption {
  readonly why?: string
  readonly yes?: true
  readonly allowUnchecked?: boolean
}

/** As much as the history keeps. */
export const WHY_MAX = 256
const WHO_MAX = 64

export const COMMAND_HELP = `
Run it on a server, or on any machine with an operator's --key FILE (\`muster operator --help\`): agents refuse commands
that no operator signed. \`muster history\` shows who ran it, where and why.

Exit codes: 0 done, 1 it failed, was refused, or you said no, 2 wrong usage, 3 no daemon answers. With --json
{"ok": true, "message"}.`

export const withCommandOptions = (command: CliCommand): CliCommand =>
  withSocket(withJson(command))
    .option('--why <text>', 'the reason, for the history')
    .option('--key <file>', "an operator's private key, to sign the command with")

/** Also for commands that ask nothing, so that a script can give it to all of them. */
export const withYesOption = (command: CliCommand): CliCommand => command.option('--yes', 'do not ask')

export async function confirmSendPrint(
  command: Command,
  question: string | null,
  options: CommandOptions,
  context: Context,
  send: typeof sendCommand = sendCommand,
): Promise<void> {
  const message = await confirmAndSend(command, question, options, context, send)
  if (options.json) context.printJson({ ok: true, message })
  else context.print(plain(message))
}

export async function confirmAndSend(
  command: Command,
  question: string | null,
  options: CommandOptions,
  context: Context,
  send: typeof sendCommand = sendCommand,
): Promise<string> {
  reasonAndKeyOf(options, context)
  const isAsked = question !== null && options.yes !== true
  if (isAsked) requireTerminalOrYes(context.io)
  const client = context.connect(options)
  if (isAsked) {
    // A missing daemon or a typing error is reported before the question.
    await requireKnownMachines(command, client)
    await confirm([question, ...(await levelLines(command, options, context))].join('\n'), context.io)
    await raiseFor(command, options, context)
  }
  const { ok, message, hint } = await send(command, options, context)
  if (!ok)
    throw new CliError('MUSTER_E_REFUSED', message, hint ?? '`muster status` shows the state of the cluster')
  return message
}

export async function sendCommand(
  command: Command,
  options: CommandOptions,
  context: Context,
): Promise<CommandAnswer> {
  const client = context.connect(options)
  const { why, key } = reasonAndKeyOf(options, context)
  const by = { who: whoAmI(), why, allowUnchecked: options.allowUnchecked }
  if (key === null) return await client.order(command, { ...by, operator: null })
  const { cluster, nodes } = await client.status()
  const { era, planIndex } = cluster
  if (era === null || planIndex === null)
    throw new CliError(
      'MUSTER_E_NOT_FOUNDED',
      'this node is not in a cluster yet',
      '`muster status` says what it is waiting for',
    )
  const meant = withIds(command, nodes)
  // Valid only in this cluster, and for its next few changes.
  return await client.order(meant, { ...by, operator: key.sign(digest(era), meant, planIndex) })
}

/**
 * Has the leader check a command as it would check the real one.
 * @param data for the error of --json
 */
export async function requireAccepted(
  command: Extract<Command, { verb: 'config' | 'manifest' | 'raise' }>,
  options: CommandOptions,
  context: Context,
  data: CliError['data'] = {},
): Promise<void> {
  const missing = await missingLevel(command, context.connect(options))
  if (missing !== null)
    context.remark(`This needs format level ${missing}, which you would be asked to raise.`)
  const checked = missing === null ? command : ({ verb: 'raise', level: missing } as const)
  const answer = await sendCommand({ ...checked, dryRun: true }, options, context)
  if (!answer.ok)
    throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint ?? 'see `muster status`', data)
}

/** The format level that the command needs, unless the cluster has it. */
async function missingLevel(command: Command, client: DaemonClient): Promise<number | null> {
  const needed = levelOfCommand(command)
  return needed > FIRST_LEVEL && needed > levelOf((await client.status()).cluster) ? needed : null
}

/** Has the leader check first, so that nobody is asked in vain. @returns what a person must know */
export async function checkRaise(
  level: number,
  options: CommandOptions,
  context: Context,
): Promise<string[]> {
  const status = await context.connect(options).status()
  // Its daemon does not know the command. @until 15
  if (status.cluster.era !== null && status.cluster.level === undefined)
    throw new CliError(
      'MUSTER_E_OLDER',
      `muster on ${status.self.name} is too old for format level ${level}`,
      'update muster there first',
    )
  await requireAccepted({ verb: 'raise', level }, options, context)
  return raiseLines(status, level)
}

/** The lines for a command's question, if it needs a higher format level. */
export async function levelLines(
  command: Command,
  options: CommandOptions,
  context: Context,
): Promise<string[]> {
  const level = await missingLevel(command, context.connect(options))
  return level === null
    ? []
    : [`This needs format level ${level}.`, ...(await checkRaise(level, options, context))]
}

/** Only after a yes to those lines: --yes agrees to the command, and not to a step that nobody can take back. */
export async function raiseFor(command: Command, options: CommandOptions, context: Context): Promise<void> {
  const level = await missingLevel(command, context.connect(options))
  if (level !== null)
    context.remark(plain(await confirmAndSend({ verb: 'raise', level }, null, options, context)))
}

/** With more, the hint does not list them. */
const NAMED_MAX = 20

async function requireKnownMachines(
  command: Command,
  client: Pick<DaemonClient, 'status' | 'history'>,
): Promise<void> {
  const { nodes } = await client.status()
  const words =
    'node' in command ? [command.node] : command.verb === 'replace' ? [command.old, command.new] : []
  const unknown = words.filter((word) => machinesNamed(word, nodes).length === 0)
  if (unknown.length === 0) return
  // Machines that left, which can still be revoked, are only in the history.
  const past = await client.history()
  const word = unknown.find(
    (each) =>
      !past.some(({ node, text }) => node?.includes(each.replace(/^…/, '')) || text.startsWith(`${each} `)),
  )
  if (word === undefined) return
  const names = nodes.map(({ name }) => name)
  const hint = names.length > NAMED_MAX ? 'see `muster node list`' : nearest(word, names, 'machines')
  throw new CliError('MUSTER_E_REFUSED', `no machine is called ${word}`, hint)
}

/** By name, by the beginning or end of the ID, or by the host name if the node's name has a suffix. */
export function machinesNamed(word: string, nodes: readonly StatusNode[]): StatusNode[] {
  const plainly = nodes.filter(({ id, name }) => name === word || id.startsWith(word))
  if (plainly.length > 0) return plainly
  const end = word.startsWith('…') ? word.slice(1) : word
  return nodes.filter(
    ({ id, name }) =>
      (end.length >= 4 && id.endsWith(end)) ||
      (name.startsWith(`${word}-`) && id.toLowerCase().endsWith(name.slice(word.length + 1))),
  )
}

/**
 * In a signed command the server cannot resolve short names: `…WiP1yS`, as the status shows it, or `pi` for
 * the node `pi-x7kq`.
 */
function withIds(command: Command, nodes: readonly StatusNode[]): Command {
  return withMachines(command, (word) => {
    if (nodes.some(({ id, name }) => name === word || id.startsWith(word))) return word
    const [found, ...others] = machinesNamed(word, nodes)
    return found === undefined || others.length > 0 ? word : found.id
  })
}

/** Replaces each word of the command that names a machine. */
export function withMachines(command: Command, idFor: (word: string) => string): Command {
  if ('node' in command) return { ...command, node: idFor(command.node) }
  return command.verb === 'replace'
    ? { ...command, old: idFor(command.old), new: idFor(command.new) }
    : command
}

/** To be checked before anything is asked. */
export function reasonAndKeyOf(
  options: CommandOptions,
  context: Context,
): { readonly why: string | null; readonly key: OperatorKey | null } {
  const why = options.why ?? null
  if (why !== null && (why.trim() === '' || why.length > WHY_MAX)) {
    throw new UsageError(`--why has ${why.length} characters`, `give a reason of 1 to ${WHY_MAX} characters`)
  }
  return { why, key: context.keyFor(options) }
}

/** It proves nothing: whoever may open the socket may command. */
export function whoAmI(): string {
  let user: string
  try {
    user = userInfo().username
  } catch {
    // In a container the user ID may have no name.
    user = `user ${process.getuid?.() ?? 'unknown'}`
  }
  return `${user}@${hostname()}`.slice(0, WHO_MAX)
}
