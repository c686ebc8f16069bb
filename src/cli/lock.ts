/** Implements `muster lock`, which shows and breaks disruption locks. */

import type { Command as CliCommand } from 'commander'
import type { Command } from '../core/plan/commands.ts'
import { lockLabel } from '../core/plan/vocabulary.ts'
import type { StatusDocument, StatusLock } from '../core/status/status.ts'
import { durationText } from '../host/api/status-text.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmSendAndPrint,
  withCommandOptions,
  withYesOption,
} from './framework/cluster-command.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from './framework/context.ts'
import { CliError, UsageError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { sanitizeText } from './terminal/sanitize.ts'

export const LOCK_BREAK_DESCRIPTION =
  'Forcibly releases a disruption lock. First make sure that the lock holder is powered off or healthy, because the next disruptive operation may start immediately.'

const LIST_HELP = `
Only one server holds the lock at a time. No other operation that could take a server down starts until the lock is
released. Agents that are rebooting into a new image are also listed.

JSON output: {"apiVersion", "acts": […]}. Each entry has the format of "act" in \`muster status --json\`.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addLock(program: CliCommand, context: Context): CliCommand {
  const lock = program
    .command('lock')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.cluster)
    .summary('show or break the disruption lock')
    .description(
      'Manages the disruption lock. A machine must hold this lock before a reboot or other planned downtime, so that only one server is down at a time. JSON output and some messages call a lock an "act".',
    )
  withSocket(withJson(lock.command('list')))
    .summary('show which machines hold a disruption lock')
    .description(
      'Shows which machine holds the disruption lock (the permission to go offline, for example to reboot) and for how long, and which agents are rebooting.',
    )
    .addHelpText('after', LIST_HELP)
    .action((options: JsonOption & SocketOption) => listLocks(options, context))
  withYesOption(withCommandOptions(lock.command('break')))
    .summary('release a lock whose holder will not come back')
    .description(LOCK_BREAK_DESCRIPTION)
    .argument('[number]', 'the lock number from `muster lock list` (default: the current lock)')
    .addHelpText('after', COMMAND_HELP)
    .action((lockNumber: string | undefined, options: CommandOptions) =>
      breakLock(lockNumber, options, context),
    )
  return lock
}

async function listLocks(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const status = await context.connect(options).status()
  const locks = locksOf(status)
  if (options.json) return context.printJson({ apiVersion: 'muster/v1', acts: locks })

  if (locks.length === 0) {
    return context.print('no disruption lock is held: no machine has reserved a reboot or other downtime')
  }
  context.print(locks.map((lock) => sanitizeText(formatLock(lock, status))).join('\n'))
}

/** Lists all held locks. `act` is the exclusive disruption lock, and `turns` are the locks of rebooting agents. */
const locksOf = ({ act, turns }: StatusDocument): StatusLock[] =>
  act === null ? [...turns] : [act, ...turns]

function formatLock(
  { attempt: lockId, node, kind, ageMs, by }: StatusLock,
  { nodes }: StatusDocument,
): string {
  const requesterText = by === null ? '' : `, requested by ${by.who}${by.why === null ? '' : `: ${by.why}`}`
  const holder = nodes.find(({ name }) => name === node)
  const unreachable =
    holder?.alive === false ? ` (unreachable for ${durationText(holder.lastSeenMs ?? ageMs)})` : ''
  return `${lockId}: ${lockLabel(kind)} on ${node}${unreachable}, for ${durationText(ageMs)}${requesterText}`
}

async function breakLock(
  lockNumber: string | undefined,
  options: CommandOptions,
  context: Context,
): Promise<void> {
  const { command, question } = lockBreakCommand(lockNumber, await context.connect(options).status())
  await confirmSendAndPrint(command, question, options, context)
}

export function lockBreakCommand(
  lockNumber: string | undefined,
  status: StatusDocument,
): { readonly command: Command; readonly question: string } {
  if (lockNumber !== undefined && !/^\d{1,15}$/.test(lockNumber)) {
    throw new UsageError(
      `${JSON.stringify(lockNumber)} is not a valid disruption lock number`,
      'run `muster lock list` to see the lock numbers: each lock permits one machine to go offline, for example to reboot',
    )
  }

  const locks = locksOf(status)
  const [firstLock, ...otherLocks] = locks
  if (firstLock === undefined) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      'no disruption lock is held: no machine has reserved downtime, so there is nothing to release',
      '`muster history` shows how the last lock was released',
    )
  }
  if (lockNumber === undefined && otherLocks.length > 0) {
    throw new UsageError(
      'cannot tell which lock to break: several machines each hold a disruption lock (a permission to go offline)',
      'give the number of the lock to break: `muster lock list` shows the numbers',
    )
  }

  const lockId = lockNumber === undefined ? firstLock.attempt : Number(lockNumber)
  const lock = locks.find((candidate) => candidate.attempt === lockId)
  // This machine's status can be older than the leader's plan, so the leader decides whether the lock exists.
  const question =
    lock === undefined
      ? `This machine’s status lists no lock ${lockId}. If the leader has granted that lock, this releases it, and another disruptive operation may start immediately.`
      : `${lock.node} has held lock ${lock.attempt} (${lockLabel(lock.kind)}) for ${durationText(lock.ageMs)}. This releases the lock, and another disruptive operation may start immediately.`
  return { command: { verb: 'act-break', attempt: lockId }, question }
}
