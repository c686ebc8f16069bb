/** Confirms, signs and sends the commands that change the cluster, and prints their results. */

import { hostname, userInfo } from 'node:os'
import type { Command as CliCommand } from 'commander'
import { digest } from '../../core/base/ids.ts'
import { FIRST_LEVEL, levelOf } from '../../core/base/levels.ts'
import type { DrainMode } from '../../core/membership/drain-mode.ts'
import { isOldHistoryTextOf } from '../../core/old-formats/sentences.ts'
import { type Basis, settingsBasisError } from '../../core/plan/basis.ts'
import { type Command, type CommandAnswer, drainsFirst, levelOfCommand } from '../../core/plan/commands.ts'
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
import { afterDrain } from './drain.ts'
import { CliError, UsageError } from './errors.ts'
import { raiseLines } from './level-question.ts'
import { nearest } from './nearest.ts'
import { basisIn, refusedError } from './outdated.ts'

export interface CommandOptions extends JsonOption, KeyOption, SocketOption {
  readonly why?: string
  readonly yes?: true
  readonly allowUnchecked?: boolean
  readonly skipDrain?: boolean
  readonly skipVolumeBackup?: true
  /** The values that the command was computed from. The leader refuses the command if they have changed. */
  readonly basis?: Basis | undefined
  /** True if `why` already names the changed settings, so that the history need not list them. */
  readonly listsSettings?: boolean | undefined
}

/** The maximum length of --why, which is the limit for a reason in the cluster history. */
export const WHY_MAX = 256
const WHO_MAX = 64

export const COMMAND_HELP = `
Run this command on a server, or sign it with an operator key (--key FILE) on any machine. Agents reject unsigned
commands; see \`muster operator --help\`. \`muster history\` records who ran the command, where and why.

Exit codes: 0 success, 1 failed, rejected or cancelled, 2 usage error, 3 daemon unreachable. JSON output: {"ok": true,
"message"}.`

export const withCommandOptions = (command: CliCommand): CliCommand =>
  withSocket(withJson(command))
    .option('--why <text>', 'a reason to record in the history')
    .option('--key <file>', 'sign the command with this operator key')

/** Adds --yes. Commands without a prompt accept it too, so that scripts can always pass it. */
export const withYesOption = (command: CliCommand): CliCommand =>
  command.option('--yes', 'skip the confirmation prompt')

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
  let { basis } = options
  if (isAsked) {
    // Report an unreachable daemon or a mistyped machine name before the prompt.
    const status = await client.status()
    await requireKnownMachines(command, status.nodes, client)
    basis ??= basisIn(status, command)
    await confirm([question, ...(await levelLines(command, options, context))].join('\n'), context.io)
    await raiseFor(command, options, context)
  }
  const answer = await send(command, { ...options, basis }, context)
  if (!answer.ok) throw refusedError(answer)
  return answer.message
}

export async function sendCommand(
  command: Command,
  options: CommandOptions,
  context: Context,
): Promise<CommandAnswer> {
  if (!drainsFirst(command)) return await sendOnce(command, options, context)
  // A drain takes minutes, in which the name could pass to another machine.
  const status = await context.connect(options).status()
  const basis = options.basis ?? basisIn(status, command)
  return await afterDrain(
    (drain) => sendOnce(command, { ...options, basis }, context, drain),
    options,
    context,
  )
}

async function sendOnce(
  command: Command,
  options: CommandOptions,
  context: Context,
  drain?: DrainMode,
): Promise<CommandAnswer> {
  const client = context.connect(options)
  const { why, key } = reasonAndKeyOf(options, context)
  const { basis, listsSettings } = options
  const allowUnchecked = options.allowUnchecked ?? options.skipVolumeBackup
  // A leader that runs 0.4.0 or older ignores the basis, so check it here too. @until 16
  const outdated =
    (basis?.settings || basis?.app) && settingsBasisError((await client.settings()).settings, basis)
  if (outdated) return outdated
  const by = { who: whoAmI(), why, basis, listsSettings, allowUnchecked, drain }
  if (key === null) return await client.order(command, { ...by, operator: null })
  const { cluster, nodes } = await client.status()
  const { era, planIndex } = cluster
  if (era === null || planIndex === null) throw notInClusterError()
  const meant = withIds(command, nodes)
  // Sign the command together with the plan version (`planIndex`) and the cluster generation (`era`). This limits
  // replay attacks: the signature expires after a few plan changes, or after a disaster recovery.
  return await client.order(meant, { ...by, operator: key.sign(digest(era), meant, planIndex) })
}

/**
 * Sends a command to the leader as a dry run, and throws if the leader rejects it.
 * @param data extra fields for the JSON error document
 */
export async function requireAccepted(
  command: Extract<Command, { verb: 'config' | 'manifest' | 'archives' | 'sealed-setting' | 'raise' }>,
  options: CommandOptions,
  context: Context,
  data: CliError['data'] = {},
): Promise<void> {
  const missing = await missingLevel(command, context.connect(options))
  if (missing !== null) {
    context.printNote(
      `This needs format level ${missing}. Without --dry-run, muster asks whether to raise the cluster’s format level.`,
    )
  }
  const checked = missing === null ? command : ({ verb: 'raise', level: missing } as const)
  const answer = await sendCommand({ ...checked, dryRun: true }, options, context)
  if (!answer.ok) throw refusedError(answer, data)
}

/**
 * Asks the leader whether a basis is current. Call this before reporting that there is nothing to change, because a
 * member that is cut off from the others answers with old values.
 */
export async function requireCurrent(basis: Basis, options: CommandOptions, context: Context): Promise<void> {
  const { self, cluster } = await context.connect(options).status()
  if (cluster.leader === self.id) return
  const noChange = { verb: 'config', settings: {}, acceptDowntime: false, dryRun: true } as const
  const answer = await sendCommand(noChange, { ...options, basis }, context)
  if (answer.outdated || answer.later) throw refusedError(answer)
}

/** Returns the format level that the command requires, or null if the cluster already has that level. */
async function missingLevel(command: Command, client: DaemonClient): Promise<number | null> {
  const needed = levelOfCommand(command)
  return needed > FIRST_LEVEL && needed > levelOf((await client.status()).cluster) ? needed : null
}

/** Asks the leader whether the format level can be raised. Returns the warnings to show before the user confirms. */
export async function checkRaise(
  level: number,
  options: CommandOptions,
  context: Context,
): Promise<string[]> {
  const status = await context.connect(options).status()
  // A daemon that reports no format level is too old to raise the format level. @until 15
  if (status.cluster.era !== null && status.cluster.level === undefined) {
    throw new CliError(
      'MUSTER_E_OLDER',
      `muster on ${status.self.name} is too old for format level ${level}`,
      'update muster on that machine first',
    )
  }
  await requireAccepted({ verb: 'raise', level }, options, context)
  return raiseLines(status, level)
}

/** Returns extra lines for the confirmation prompt if the command requires a higher format level. */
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

/**
 * Raises the format level if the command requires a higher level. Call this only after the user has confirmed at a
 * prompt, because raising the level cannot be undone.
 */
export async function raiseFor(command: Command, options: CommandOptions, context: Context): Promise<void> {
  const level = await missingLevel(command, context.connect(options))
  if (level !== null) {
    context.printNote(plain(await confirmAndSend({ verb: 'raise', level }, null, options, context)))
  }
}

/** The maximum number of machine names that a hint lists. */
const NAMED_MAX = 20

async function requireKnownMachines(
  command: Command,
  nodes: readonly StatusNode[],
  client: DaemonClient,
): Promise<void> {
  const words = 'node' in command ? [command.node] : []
  if (command.verb === 'replace') words.push(command.old, command.new)
  const unknown = words.filter((word) => machinesNamed(word, nodes).length === 0)
  if (unknown.length === 0) return
  // Look for the unknown machine names in the cluster history, because a user can also revoke a removed machine.
  const past = await client.history()

  const isPast = (given: string): boolean =>
    past.some(({ node, name, text }) => {
      if (node?.includes(given.replace(/^…/, ''))) return true
      return name === undefined ? isOldHistoryTextOf(text, given) : name === given
    })

  const word = unknown.find((each) => !isPast(each))
  if (word === undefined) return
  const names = nodes.map(({ name }) => name)
  const hint = names.length > NAMED_MAX ? 'see `muster node list`' : nearest(word, names, 'machines')
  throw new CliError('MUSTER_E_REFUSED', `no machine is called ${word}`, hint)
}

/** Finds machines by name, by ID prefix or suffix, or by host name if the node name has an ID suffix. */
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
 * Replaces abbreviated machine names and IDs in a command with full node IDs. This must happen before the command is
 * signed, because any later change would invalidate the signature.
 */
function withIds(command: Command, nodes: readonly StatusNode[]): Command {
  return withMachines(command, (word) => {
    if (nodes.some(({ id, name }) => name === word || id.startsWith(word))) return word
    const [found, ...others] = machinesNamed(word, nodes)
    return found === undefined || others.length > 0 ? word : found.id
  })
}

/** Returns the command with `idFor` applied to each of its machine arguments. */
export function withMachines(command: Command, idFor: (word: string) => string): Command {
  if ('node' in command) return { ...command, node: idFor(command.node) }
  return command.verb === 'replace'
    ? { ...command, old: idFor(command.old), new: idFor(command.new) }
    : command
}

/** Throws a usage error if the text of --why is blank or too long. */
export function validateReason(why: string, maxLength = WHY_MAX): void {
  if (why.trim() === '') {
    throw new UsageError('the reason given with --why is blank', 'specify a reason, or omit --why')
  }
  if (why.length > maxLength) {
    throw new UsageError(
      `--why has ${why.length} characters, but the limit is ${maxLength}`,
      'shorten the reason',
    )
  }
}

/** Validates --why and loads the operator key. Call this before prompting, so that errors appear first. */
export function reasonAndKeyOf(
  options: CommandOptions,
  context: Context,
): { readonly why: string | null; readonly key: OperatorKey | null } {
  const why = options.why ?? null
  if (why !== null) validateReason(why)
  return { why, key: context.keyFor(options) }
}

/**
 * Returns `user@host` to record in the cluster history. The value is informational, and is not used for authorization.
 */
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

export const notInClusterError = (): CliError =>
  new CliError(
    'MUSTER_E_NOT_FOUNDED',
    'this node is not in a cluster yet',
    '`muster status` shows what the node is waiting for',
  )
