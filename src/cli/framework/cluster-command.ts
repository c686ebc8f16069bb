/**
 * Confirms, signs and sends the commands that change the cluster, and prints their results. If a command needs a higher
 * format level, the user is asked to raise the level first.
 *
 * `client.order` submits a command to the leader. A command's `basis` is its precondition, as in a compare-and-swap.
 * `era` identifies the cluster generation, and is null until the machine is in a cluster.
 */

import { hostname, userInfo } from 'node:os'
import type { Command as CliCommand } from 'commander'
import { digest } from '../../core/base/ids.ts'
import { FIRST_LEVEL, levelOf } from '../../core/base/levels.ts'
import type { DrainMode } from '../../core/membership/drain-mode.ts'
import type { Basis } from '../../core/plan/basis.ts'
import { type Command, type CommandAnswer, drainsFirst, levelOfCommand } from '../../core/plan/commands.ts'
import type { HistoryEntry, StatusNode } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import type { OperatorKey } from '../operator/operator-key.ts'
import { confirm, requireTerminalOrYes } from '../terminal/confirm.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import {
  type Context,
  type JsonOption,
  type KeyOption,
  type SocketOption,
  withJson,
  withSocket,
} from './context.ts'
import { didYouMeanHint } from './did-you-mean.ts'
import { completedDeparture, repeatIfDisconnected, retryUntilDrained } from './drain.ts'
import { CliError, UsageError } from './errors.ts'
import { describeLevelRaise } from './level-question.ts'
import { basisFromStatus, refusedError } from './outdated.ts'

export interface CommandOptions extends JsonOption, KeyOption, SocketOption {
  readonly why?: string
  readonly yes?: true
  readonly allowUnchecked?: boolean
  readonly acceptDataLoss?: boolean
  readonly skipDrain?: boolean
  readonly skipVolumeBackup?: true
  /** The values that the command was computed from. The leader refuses the command if they have changed. */
  readonly basis?: Basis | undefined
  /** True if `why` already names the changed settings, so that the history need not list them. */
  readonly listsSettings?: boolean | undefined
}

/** The maximum length of --why, which is the limit for a reason in the cluster history. */
export const REASON_LENGTH_MAX = 256
const REQUESTER_LENGTH_MAX = 64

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

export async function confirmSendAndPrint(
  command: Command,
  question: string | null,
  options: CommandOptions,
  context: Context,
  send: typeof sendCommand = sendCommand,
): Promise<void> {
  const message = await confirmAndSend(command, question, options, context, send)
  if (options.json) context.printJson({ ok: true, message })
  else context.print(sanitizeText(message))
}

/** Prompts with `question` unless it is null or --yes is set, sends the command, and returns the leader's message. */
export async function confirmAndSend(
  command: Command,
  question: string | null,
  options: CommandOptions,
  context: Context,
  send: typeof sendCommand = sendCommand,
): Promise<string> {
  readReasonAndKey(options, context)
  const shouldPrompt = question !== null && options.yes !== true
  if (shouldPrompt) requireTerminalOrYes(context.io)

  const client = context.connect(options)
  let { basis } = options
  if (shouldPrompt) {
    // Report an unreachable daemon or a mistyped machine name before the prompt.
    const status = await client.status()
    await requireKnownMachines(command, status.nodes, client)
    basis ??= basisFromStatus(status, command)
    await confirm(
      [question, ...(await describeRequiredLevel(command, options, context))].join('\n'),
      context.io,
    )
    await raiseLevelIfNeeded(command, options, context)
  }

  const answer = await send(command, { ...options, basis }, context)
  if (!answer.ok) throw refusedError(answer)
  return answer.message
}

/** Sends a command without prompting. If the command drains a machine first, this waits for the drain. */
export async function sendCommand(
  command: Command,
  options: CommandOptions,
  context: Context,
): Promise<CommandAnswer> {
  if (!drainsFirst(command)) return await sendOnce(command, options, context)

  // A drain takes minutes, in which the name could pass to another machine.
  const client = context.connect(options)
  const status = await client.status()
  const basis = options.basis ?? basisFromStatus(status, command)
  const commandWithIds = pinToNodeIds(command, status.nodes)

  const request = repeatIfDisconnected(
    (drain, isRepeat) => sendOnce(isRepeat ? commandWithIds : command, { ...options, basis }, context, drain),
    async () => completedDeparture(commandWithIds, status, await client.status()),
    context,
  )
  return await retryUntilDrained(request, options, context)
}

async function sendOnce(
  command: Command,
  options: CommandOptions,
  context: Context,
  drain?: DrainMode,
): Promise<CommandAnswer> {
  const client = context.connect(options)
  const { why, key } = readReasonAndKey(options, context)
  const { basis, listsSettings, acceptDataLoss } = options
  const allowUnchecked = options.allowUnchecked ?? options.skipVolumeBackup

  const metadata = {
    who: currentUserAtHost(),
    why,
    basis,
    listsSettings,
    allowUnchecked,
    acceptDataLoss,
    drain,
  }
  if (key === null) return await client.order(command, { ...metadata, operator: null })

  const { cluster, nodes } = await client.status()
  const { era, planIndex } = cluster
  if (era === null || planIndex === null) throw notInClusterError()
  const resolvedCommand = withNodeIds(command, nodes)

  // Sign the command together with the plan version (`planIndex`) and the cluster generation (`era`). This limits
  // replay attacks: the signature expires after a few plan changes, or after a disaster recovery.
  return await client.order(resolvedCommand, {
    ...metadata,
    operator: key.sign(digest(era), resolvedCommand, planIndex),
  })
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
  const missingLevel = await findMissingLevel(command, context.connect(options))
  if (missingLevel !== null) {
    context.printNote(
      `This needs format level ${missingLevel}. Without --dry-run, muster asks whether to raise the cluster’s format level.`,
    )
  }

  const commandToCheck = missingLevel === null ? command : ({ verb: 'raise', level: missingLevel } as const)
  const answer = await sendCommand({ ...commandToCheck, dryRun: true }, options, context)
  if (!answer.ok) throw refusedError(answer, data)
}

/**
 * Asks the leader whether a basis is current. Call this before reporting that there is nothing to change, because a
 * member that is cut off from the others answers with old values.
 */
export async function requireCurrent(basis: Basis, options: CommandOptions, context: Context): Promise<void> {
  const { self, cluster } = await context.connect(options).status()
  if (cluster.leader === self.id) return

  const noopCommand = { verb: 'config', settings: {}, acceptDowntime: false, dryRun: true } as const
  const answer = await sendCommand(noopCommand, { ...options, basis }, context)
  // `later` marks a temporary refusal, in which case the basis may not have been checked.
  if (answer.outdated || answer.later) throw refusedError(answer)
}

/** Returns the format level that the command requires, or null if the cluster already has that level. */
async function findMissingLevel(command: Command, client: DaemonClient): Promise<number | null> {
  const requiredLevel = levelOfCommand(command)
  return requiredLevel > FIRST_LEVEL && requiredLevel > levelOf((await client.status()).cluster)
    ? requiredLevel
    : null
}

/** Asks the leader whether the format level can be raised. Returns the warnings to show before the user confirms. */
export async function checkLevelRaise(
  level: number,
  options: CommandOptions,
  context: Context,
): Promise<string[]> {
  const status = await context.connect(options).status()
  await requireAccepted({ verb: 'raise', level }, options, context)
  return describeLevelRaise(status, level)
}

/** Returns extra lines for the confirmation prompt if the command requires a higher format level. */
export async function describeRequiredLevel(
  command: Command,
  options: CommandOptions,
  context: Context,
): Promise<string[]> {
  const level = await findMissingLevel(command, context.connect(options))
  return level === null
    ? []
    : [`This needs format level ${level}.`, ...(await checkLevelRaise(level, options, context))]
}

/**
 * Raises the format level if the command requires a higher level. Call this only after the user has confirmed at a
 * prompt, because raising the level cannot be undone.
 */
export async function raiseLevelIfNeeded(
  command: Command,
  options: CommandOptions,
  context: Context,
): Promise<void> {
  const level = await findMissingLevel(command, context.connect(options))
  if (level !== null) {
    context.printNote(sanitizeText(await confirmAndSend({ verb: 'raise', level }, null, options, context)))
  }
}

/** The maximum number of machine names that a hint lists. */
const HINT_NAMES_MAX = 20

async function requireKnownMachines(
  command: Command,
  nodes: readonly StatusNode[],
  client: DaemonClient,
): Promise<void> {
  const machineArgs = 'node' in command ? [command.node] : []
  if (command.verb === 'replace') machineArgs.push(command.old, command.new)
  for (const machineArg of machineArgs) await requireKnownMachine(machineArg, nodes, client.history)
}

/** Throws unless the argument names a machine in the status, or in the history: a removed machine can be revoked. */
export async function requireKnownMachine(
  machineArg: string,
  nodes: readonly StatusNode[],
  readHistory: () => Promise<readonly HistoryEntry[]>,
): Promise<void> {
  if (findMachines(machineArg, nodes).length > 0) return

  const isInHistory = (await readHistory()).some(
    ({ node, name }) => name === machineArg || node?.includes(machineArg.replace(/^…/, '')),
  )
  if (isInHistory) return

  const names = nodes.map(({ name }) => name)
  const hint =
    names.length > HINT_NAMES_MAX ? 'see `muster node list`' : didYouMeanHint(machineArg, names, 'machines')
  throw new CliError('MUSTER_E_REFUSED', `no machine is called ${machineArg}`, hint)
}

/** Finds machines by name, by ID prefix or suffix, or by host name if the node name has an ID suffix. */
export function findMachines(machineArg: string, nodes: readonly StatusNode[]): StatusNode[] {
  const directMatches = nodes.filter(({ id, name }) => name === machineArg || id.startsWith(machineArg))
  if (directMatches.length > 0) return directMatches

  const idSuffix = machineArg.startsWith('…') ? machineArg.slice(1) : machineArg
  return nodes.filter(
    ({ id, name }) =>
      (idSuffix.length >= 4 && id.endsWith(idSuffix)) ||
      (name.startsWith(`${machineArg}-`) && id.toLowerCase().endsWith(name.slice(machineArg.length + 1))),
  )
}

/**
 * Replaces abbreviated machine names and IDs in a command with full node IDs. This must happen before the command is
 * signed, because any later change would invalidate the signature.
 */
function withNodeIds(command: Command, nodes: readonly StatusNode[]): Command {
  return mapMachineArgs(command, (machineArg) => {
    if (nodes.some(({ id, name }) => name === machineArg || id.startsWith(machineArg))) return machineArg
    const [match, ...otherMatches] = findMachines(machineArg, nodes)
    return match === undefined || otherMatches.length > 0 ? machineArg : match.id
  })
}

/**
 * Replaces the machine names in a command with node IDs, so that a retry cannot affect a new machine with the same
 * name. The exception is `muster node promote` with the name of an existing server. A server needs no promotion, so the
 * user must mean a replacement machine that is about to get that name.
 */
export const pinToNodeIds = (command: Command, nodes: readonly StatusNode[]): Command =>
  mapMachineArgs(command, (machineArg) => {
    const member = nodes.find(({ name, role }) => name === machineArg && role !== 'pending')
    const [machine, ...otherMatches] = member === undefined ? findMachines(machineArg, nodes) : [member]
    if (machine === undefined || otherMatches.length > 0) return machineArg
    return command.verb === 'promote' && machine.role === 'server' ? machineArg : machine.id
  })

/** Returns the command with `idFor` applied to each of its machine arguments. */
function mapMachineArgs(command: Command, idFor: (machineArg: string) => string): Command {
  if ('node' in command) return { ...command, node: idFor(command.node) }
  return command.verb === 'replace'
    ? { ...command, old: idFor(command.old), new: idFor(command.new) }
    : command
}

/** Throws a usage error if the text of --why is blank or too long. */
export function validateReason(reason: string, maxLength = REASON_LENGTH_MAX): void {
  if (reason.trim() === '') {
    throw new UsageError('the reason given with --why is blank', 'specify a reason, or omit --why')
  }
  if (reason.length > maxLength) {
    throw new UsageError(
      `--why has ${reason.length} characters, but the limit is ${maxLength}`,
      'shorten the reason',
    )
  }
}

/** Validates --why and loads the operator key. Call this before prompting, so that errors appear first. */
export function readReasonAndKey(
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
export function currentUserAtHost(): string {
  let user: string
  try {
    user = userInfo().username
  } catch {
    // In a container the user ID may have no name.
    user = `user ${process.getuid?.() ?? 'unknown'}`
  }
  return `${user}@${hostname()}`.slice(0, REQUESTER_LENGTH_MAX)
}

export const notInClusterError = (): CliError =>
  new CliError(
    'MUSTER_E_NOT_FOUNDED',
    'this node is not in a cluster yet',
    '`muster status` shows what the node is waiting for',
  )
