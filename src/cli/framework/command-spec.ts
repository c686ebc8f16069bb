/** Describes a cluster command declaratively, so that the CLI and the dashboard can both offer it. */

import type { Command as CliCommand } from 'commander'
import type { DepartureKind } from '../../core/membership/vetoes.ts'
import type { Command } from '../../core/plan/commands.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { VOLUMES_UNKNOWN } from './affected-volumes.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmSendAndPrint,
  findMachines,
  withCommandOptions,
  withYesOption,
} from './cluster-command.ts'
import type { Context, SocketOption } from './context.ts'
import { fetchDepartureWarnings, previewDeparture } from './departure.ts'
import { beforeDeparture } from './feature.ts'
import { queryDaemon } from './query-daemon.ts'
import { sendWhenPossible } from './send-when-possible.ts'

export interface CommandSpec {
  readonly summary: string
  readonly description: string
  readonly args: Readonly<Record<string, string>>
  /** The help text of each boolean flag, keyed by the flag's name without `--`. */
  readonly flags: Readonly<Record<string, string>>
  /** Returns the confirmation prompt. It is null for commands that need no confirmation. */
  readonly question: ((...names: readonly string[]) => string) | null
  /** Returns a warning that the user must confirm before the command runs, except with --yes or without a terminal. */
  readonly warning?: (status: StatusDocument, ...names: readonly string[]) => string | null
  /**
   * How the command's target machine leaves the cluster, if it does. The CLI uses this to describe its data.
   */
  readonly departure?: DepartureKind
  /** If set, the CLI retries the command while the cluster refuses it for a temporary reason. */
  readonly retriesWhenBusy?: true
  command(names: readonly string[], flags: ReadonlySet<string>): Command
  readonly help?: string
  /** Lets the CLI handle the command itself. If this hook returns false, the command is sent to the cluster. */
  readonly runInstead?: (
    flags: ReadonlySet<string>,
    options: CommandOptions,
    context: Context,
  ) => Promise<boolean>
}

export async function evaluateWarning(
  warning: CommandSpec['warning'],
  names: readonly string[],
  options: SocketOption,
  context: Context,
): Promise<string | null> {
  return warning === undefined ? null : warning(await context.connect(options).status(), ...names)
}

/** Describes what happens to volumes and encrypted disks when a machine leaves the cluster. */
export async function departureEffects(
  departure: CommandSpec['departure'],
  [machineArg = '']: readonly string[],
  options: CommandOptions,
  context: Context,
  { offersMove = false } = {},
): Promise<string[]> {
  if (departure === undefined) return []

  const client = context.connect(options)
  const reply = await queryDaemon(() => client.status())
  // The user sees a lasting connection error later, when the command is sent.
  if (reply.kind === 'cannot-tell') return [VOLUMES_UNKNOWN]

  const status = reply.value
  const members = status.nodes.filter(({ role }) => role !== 'pending')
  const [machine, ...otherMatches] = findMachines(machineArg, members)
  if (machine === undefined || otherMatches.length > 0) return []

  // Do not offer to move volumes off a revoked machine, which is untrusted and must leave immediately. A demoted
  // server keeps its volumes.
  if (offersMove && departure !== 'revoke' && departure !== 'demote')
    await beforeDeparture(client, machine.name, context)
  const volumeWarnings = await previewDeparture(client, status, departure, machine, options)
  const leavingIds = departure === 'demote' ? [] : [machine.id]
  return [...volumeWarnings, ...(await fetchDepartureWarnings(client, leavingIds))]
}

/** Registers the command that `spec` describes as a subcommand of `group`. */
export function addClusterCommand(
  group: CliCommand,
  commandName: string,
  spec: CommandSpec,
  context: Context,
): void {
  const command = withCommandOptions(group.command(commandName))
    .summary(spec.summary)
    .description(spec.description)
  withYesOption(command)
  for (const [name, help] of Object.entries(spec.args)) command.argument(`<${name}>`, help)
  for (const [flag, help] of Object.entries(spec.flags)) command.option(`--${flag}`, help)

  command.addHelpText('after', `${spec.help ?? ''}${COMMAND_HELP}`).action(async () => {
    const enabledOptions = command.options.filter(
      (option) => command.getOptionValue(option.attributeName()) === true,
    )
    const enabledFlags = new Set(enabledOptions.map(({ long }) => long?.slice(2) ?? ''))
    const options = command.opts<CommandOptions>()
    if (await spec.runInstead?.(enabledFlags, options, context)) return

    const shouldPrompt = context.io.stdin.isTTY === true && options.yes !== true
    const question =
      spec.question?.(...command.args) ??
      (shouldPrompt ? await evaluateWarning(spec.warning, command.args, options, context) : null)
    const effects =
      shouldPrompt || options.yes
        ? await departureEffects(spec.departure, command.args, options, context, { offersMove: shouldPrompt })
        : []
    if (!shouldPrompt) for (const line of effects) context.printNote(line)

    const fullQuestion = question === null ? null : [question, ...effects].join('\n')
    await confirmSendAndPrint(
      spec.command(command.args, enabledFlags),
      fullQuestion,
      options,
      context,
      spec.retriesWhenBusy && sendWhenPossible,
    )
  })
}
