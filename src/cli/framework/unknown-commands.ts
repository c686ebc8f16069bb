/** Implements `muster help`, and suggests corrections for mistyped command lines. */

import { type Command, CommanderError, type Option } from 'commander'
import { stripLeadingClusterOptions } from './argv.ts'
import { commandPathOf } from './command-path.ts'
import { didYouMeanHint } from './did-you-mean.ts'
import { UsageError } from './errors.ts'
import { HELP_GROUPS } from './help-groups.ts'

export function addHelp(program: Command): void {
  program
    .command('help')
    .argument('[topic...]', 'a command, optionally followed by its subcommand')
    .helpGroup(HELP_GROUPS.other)
    .summary('show the help for a command')
    .description('Shows the help for a command, like `muster COMMAND --help`.')
    .action((topics: readonly string[]) => {
      let command = program
      for (const arg of topics) command = requireSubcommand(command, arg)
      command.outputHelp()
    })
}

/**
 * Explains a mistyped command or subcommand, and returns null for other errors. commander's error code does not identify
 * this mistake: for a group that is also a command, such as `muster sites`, it reports too many arguments.
 */
export function mistypedCommandError(error: unknown, group: Command): UsageError | null {
  const [arg] = group.args
  if (!(error instanceof CommanderError) || arg === undefined || arg.startsWith('-')) return null
  if (group.commands.length === 0 || group.registeredArguments.length > 0) return null

  const subcommand = group.commands.find((candidate) =>
    [candidate.name(), ...candidate.aliases()].includes(arg),
  )
  return subcommand === undefined ? unknownCommandError(group, arg) : mistypedCommandError(error, subcommand)
}

/**
 * Explains three common mistakes: an option before its command (`muster --json status`), a file without `--config`, and
 * a missing `--` in `muster run`. Returns null for other errors.
 */
export function misplacedOptionError(
  error: unknown,
  argv: readonly string[],
  program: Command,
): UsageError | null {
  if (!(error instanceof CommanderError)) return null
  if (error.code === 'commander.excessArguments') return missingConfigOption(argv, program)
  if (error.code !== 'commander.unknownOption') return null

  const path: string[] = []
  let command = program
  for (const [position, arg] of argv.entries()) {
    const subcommand = command.commands.find((candidate) => candidate.name() === arg)
    if (subcommand === undefined) continue
    path.push(arg)
    command = subcommand

    const misplacedArg = argv
      .slice(0, position)
      .find((candidate) => findOption(command, candidate) !== undefined)
    if (misplacedArg === undefined) continue
    const correctedCommand = ['muster', ...path, findOption(command, misplacedArg)?.flags].join(' ')
    return new UsageError(
      `the option ${misplacedArg} must come after the command name`,
      `move the option: \`${correctedCommand}\``,
    )
  }

  // Suggest `--` if the command's usage has that separator and the user omitted it. For example,
  // `muster run --all sh -c true` fails because -c is parsed as an option of muster.
  const usage = command.usage()
  if (argv.includes('--') || !usage.includes(' -- ')) return null
  const message = error.message.replace(/^error: /, '')
  return new UsageError(message, `write -- before the command: \`muster ${path.join(' ')} ${usage}\``)
}

/** Detects a configuration file that was passed without --config, as in `muster up my.yaml`. */
function missingConfigOption(argv: readonly string[], program: Command): UsageError | null {
  const [name] = stripLeadingClusterOptions(argv)
  const command = program.commands.find((candidate) => candidate.name() === name)
  const file = argv.find((arg) => /\.ya?ml$/.test(arg))
  if (file === undefined || command === undefined || findOption(command, '--config') === undefined) {
    return null
  }

  return new UsageError(
    `the configuration file ${file} needs --config in front of it`,
    `write --config ${file}`,
  )
}

const findOption = (command: Command, arg: string): Option | undefined =>
  command.options.find(({ long }) => long === arg.split('=')[0])

/** The words that people try instead of each command. */
const SYNONYMS: Readonly<Record<string, readonly string[]>> = {
  up: ['start', 'init', 'join', 'install', 'bootstrap'],
  reset: ['leave', 'uninstall', 'destroy'],
  upgrade: ['update'],
  'node list': ['nodes'],
  'node reset': ['factory-reset'],
  snapshot: ['backup', 'backups', 'restore'],
  volume: ['backup', 'backups', 'restore'],
  'snapshot recover': ['disaster', 'disaster-recovery'],
  events: ['alert', 'alerts'],
  sites: ['fleet', 'fleets', 'clusters'],
}

/** Finds the commands that an unknown first word may mean: by a synonym, or as a subcommand without its group. */
function commandsMeantBy(arg: string, program: Command): string[] {
  const bySynonym = Object.keys(SYNONYMS).filter((command) => SYNONYMS[command]?.includes(arg))
  if (bySynonym.length > 0) return bySynonym
  const group = program.commands.find(({ commands }) => commands.some((command) => command.name() === arg))
  return group === undefined ? [] : [`${group.name()} ${arg}`]
}

/** Groups of synonyms for "did you mean" hints, so that the unknown subcommand `delete` suggests `remove`. */
const SUBCOMMAND_SYNONYMS: readonly (readonly string[])[] = [
  ['create', 'generate', 'new', 'make', 'save', 'add'],
  ['delete', 'rm', 'remove'],
  ['show', 'ls', 'list', 'print'],
]

const resolveSynonym = (arg: string, commandNames: readonly string[]): string =>
  SUBCOMMAND_SYNONYMS.find((synonyms) => synonyms.includes(arg))?.find((candidate) =>
    commandNames.includes(candidate),
  ) ?? arg

function requireSubcommand(group: Command, arg: string): Command {
  const subcommand = group.commands.find((command) => command.name() === arg)
  if (subcommand === undefined) throw unknownCommandError(group, arg)
  return subcommand
}

function unknownCommandError(group: Command, arg: string): UsageError {
  const path = group.parent === null ? '' : `${commandPathOf(group)} `
  const intendedCommands = group.parent === null ? commandsMeantBy(arg, group) : []
  const suggestions = intendedCommands.map((command) => `\`muster ${command}\``).join(' or ')
  const visibleNames = group
    .createHelp()
    .visibleCommands(group)
    .map((command) => command.name())

  return new UsageError(
    `unknown command ${path}${arg}`,
    intendedCommands.length === 0
      ? didYouMeanHint(resolveSynonym(arg, visibleNames), visibleNames, 'commands')
      : `did you mean ${suggestions}? \`muster help\` lists all commands`,
  )
}
