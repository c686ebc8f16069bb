import type { Command as CliCommand } from 'commander'
import type { Command } from '../core/plan/commands.ts'
import { lockWord } from '../core/plan/plan.ts'
import type { StatusDocument, StatusLock } from '../core/status/status.ts'
import { durationText } from '../host/api/status-text.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmSendPrint,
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
import { plain } from './terminal/plain.ts'

export const LOCK_BREAK_DESCRIPTION =
  'Ends the act, whatever its holder is doing. First make sure that the holder is off or healthy: the next act may start at once.'

const LIST_HELP = `
Servers have one act at a time: nothing else that could take a server down starts until it ends. Agents that reboot into
another image are listed too. With --json {"apiVersion", "acts": […]}, an act as in \`muster status --json\`.

Exit codes: 0 fine, 1 it failed, 2 wrong usage, 3 no daemon answers.`

export function addLock(program: CliCommand, context: Context): CliCommand {
  const act = program
    .command('lock')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .summary('show or break the disruption lock')
    .description('Acts are steps that could take a server down. Only one runs at a time.')
  withSocket(withJson(act.command('list')))
    .summary('show the current act')
    .description(
      'Shows the current act, which machine holds it and for how long, and agents that are rebooting.',
    )
    .addHelpText('after', LIST_HELP)
    .action((options: JsonOption & SocketOption) => list(options, context))
  withYesOption(withCommandOptions(act.command('break')))
    .summary('end an act whose holder does not come back')
    .description(LOCK_BREAK_DESCRIPTION)
    .argument('[number]', 'its number in `muster lock list` (default: the current act)')
    .addHelpText('after', COMMAND_HELP)
    .action((number: string | undefined, options: CommandOptions) => breakLock(number, options, context))
  return act
}

async function list(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const status = await context.connect(options).status()
  const acts = locksOf(status)
  if (options.json) return context.printJson({ apiVersion: 'muster/v1', acts })
  if (acts.length === 0) return context.print('no act is under way')
  context.print(acts.map((act) => plain(lineOf(act, status))).join('\n'))
}

const locksOf = ({ act, turns }: StatusDocument): StatusLock[] =>
  act === null ? [...turns] : [act, ...turns]

function lineOf({ attempt, node, kind, ageMs, by }: StatusLock, { nodes }: StatusDocument): string {
  const asked = by === null ? '' : `, requested by ${by.who}${by.why === null ? '' : `: ${by.why}`}`
  const holder = nodes.find(({ name }) => name === node)
  const silent = holder?.alive === false ? ` (silent for ${durationText(holder.lastSeenMs ?? ageMs)})` : ''
  return `${attempt}: ${lockWord(kind)} on ${node}${silent}, for ${durationText(ageMs)}${asked}`
}

async function breakLock(
  number: string | undefined,
  options: CommandOptions,
  context: Context,
): Promise<void> {
  const { command, question } = lockBreakCommand(number, await context.connect(options).status())
  await confirmSendPrint(command, question, options, context)
}

export function lockBreakCommand(
  number: string | undefined,
  status: StatusDocument,
): { readonly command: Command; readonly question: string } {
  if (number !== undefined && !/^\d{1,15}$/.test(number)) {
    throw new UsageError(
      `${JSON.stringify(number)} is not the number of an act`,
      '`muster lock list` shows the numbers',
    )
  }
  const acts = locksOf(status)
  const [first, ...others] = acts
  if (first === undefined) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      'no act is under way',
      '`muster history` shows how the last one ended',
    )
  }
  if (number === undefined && others.length > 0)
    throw new UsageError(
      'several acts are under way',
      'give the number of the one to end: `muster lock list` shows them',
    )
  const attempt = number === undefined ? first.attempt : Number(number)
  const act = acts.find((one) => one.attempt === attempt) ?? first
  const question = `${act.node} has held act ${act.attempt} (${lockWord(act.kind)}) for ${durationText(act.ageMs)}. This ends the act, and another may start at once.`
  return { command: { verb: 'act-break', attempt }, question }
}
