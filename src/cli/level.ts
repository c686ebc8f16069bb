/** Implements `muster level`, which shows and raises the cluster's format level. */

import type { Command as CliCommand } from 'commander'
import { levelOf, MAX_FORMAT_LEVEL } from '../core/base/levels.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  checkLevelRaise,
  confirmSendAndPrint,
  notInClusterError,
  withCommandOptions,
  withYesOption,
} from './framework/cluster-command.ts'
import { type Context, withJson, withSocket } from './framework/context.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { findOlderSlots, olderSlotLines } from './framework/level-question.ts'
import { sanitizeText } from './terminal/sanitize.ts'

const STATUS_HELP = `
Exit codes: 0 success, 1 there is no cluster yet, 2 usage error, 3 daemon unreachable. JSON output:
{"level", "highest", "older": [NAME], "olderSlots": {"fallback": [NAME], "recovery": [NAME]}}.`

const RAISE_HELP = `
Every member must be reachable and run this release. Nothing restarts. Raising the level cannot be undone, so the
command asks for confirmation, and lists the machines whose fallback slot contains an older muster.
${COMMAND_HELP}`

export function addLevel(program: CliCommand, context: Context): void {
  const level = program
    .command('level')
    .helpGroup(HELP_GROUPS.upgrades)
    .summary('show or raise the format level after updating muster')
    .description(
      'Manages the format level, which is the version of the cluster’s data formats. The leader raises the level automatically, but only as far as the previous release supports, so that you can still downgrade. New features may require a higher level.',
    )
  withSocket(withJson(level.command('status')))
    .summary('show the format level and which machines need an update')
    .description(
      'Shows the cluster’s format level, and lists the machines and OS slots that still have an older muster version.',
    )
    .addHelpText('after', STATUS_HELP)
    .action((options: CommandOptions) => showLevel(options, context))
  withYesOption(withCommandOptions(level.command('raise')))
    .summary('raise the format level permanently')
    .description('Raises the cluster’s format level to the highest level that this muster supports.')
    .addHelpText('after', RAISE_HELP)
    .action((options: CommandOptions) => raiseLevel(options, context))
}

async function showLevel(options: CommandOptions, context: Context): Promise<void> {
  const status = await context.connect(options).status()
  if (status.cluster.era === null) throw notInClusterError()

  const level = levelOf(status.cluster)
  const older = status.nodes.filter((node) => levelOf(node) < MAX_FORMAT_LEVEL).map(({ name }) => name)
  if (options.json) {
    return context.printJson({
      level,
      highest: MAX_FORMAT_LEVEL,
      older,
      olderSlots: findOlderSlots(status, MAX_FORMAT_LEVEL),
    })
  }

  const nextStep =
    level < MAX_FORMAT_LEVEL
      ? `\`muster level raise\` raises it to ${MAX_FORMAT_LEVEL}`
      : 'this muster supports no higher level'
  const lines = [
    `The cluster has format level ${level}; ${nextStep}.`,
    ...(older.length > 0
      ? [`muster on ${sanitizeText(older.join(', '))} may not support level ${MAX_FORMAT_LEVEL}: update it.`]
      : []),
    ...olderSlotLines(status, MAX_FORMAT_LEVEL),
  ]
  context.print(lines.join('\n'))
}

async function raiseLevel(options: CommandOptions, context: Context): Promise<void> {
  const level = levelOf((await context.connect(options).status()).cluster)
  if (level >= MAX_FORMAT_LEVEL) {
    const message = `the cluster has format level ${level} already`
    return options.json ? context.printJson({ ok: true, message }) : context.print(message)
  }

  const warnings = await checkLevelRaise(MAX_FORMAT_LEVEL, options, context)
  if (options.yes === true) for (const line of warnings) context.printNote(line)
  await confirmSendAndPrint({ verb: 'raise', level: MAX_FORMAT_LEVEL }, warnings.join('\n'), options, context)
}
