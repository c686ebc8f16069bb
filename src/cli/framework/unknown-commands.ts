/** Implements `muster help`, and suggests corrections for mistyped command lines. */

import { type Command, CommanderError, type Option } from 'commander'
import { fromSubcommandOn } from './argv.ts'
import { pathOf } from './command-path.ts'
import { UsageError } from './errors.ts'
import { HELP_GROUPS } from './help-groups.ts'
import { nearest } from './nearest.ts'

export function addHelp(program: Command): void {
  program
    .command('help')
    .argument('[topic...]', 'a command, optionally followed by its subcommand')
    .helpGroup(HELP_GROUPS.other)
    .summary('show the help for a command')
    .description('Shows the help for a command, like `muster COMMAND --help`.')
    .action((words: readonly string[]) => {
      let found = program
      for (const word of words) found = subcommandOf(found, word)
      found.outputHelp()
    })
}

/**
 * Explains a mistyped command or subcommand, and returns null for other errors. commander's error code does not identify
 * this mistake: for a group that is also a command, such as `muster sites`, it reports too many arguments.
 */
export function mistypedCommand(error: unknown, group: Command): UsageError | null {
  const [word] = group.args
  if (!(error instanceof CommanderError) || word === undefined || word.startsWith('-')) return null
  if (group.commands.length === 0 || group.registeredArguments.length > 0) return null
  const found = group.commands.find((each) => [each.name(), ...each.aliases()].includes(word))
  return found === undefined ? unknownCommand(group, word) : mistypedCommand(error, found)
}

/**
 * Explains three common mistakes: an option before its command (`muster --json status`), a file without `--config`, and
 * a missing `--` in `muster run`. Returns null for other errors.
 */
export function misplacedOption(
  error: unknown,
  argv: readonly string[],
  program: Command,
): UsageError | null {
  if (!(error instanceof CommanderError)) return null
  if (error.code === 'commander.excessArguments') return withoutOption(argv, program)
  if (error.code !== 'commander.unknownOption') return null
  const path: string[] = []
  let command = program
  for (const [place, word] of argv.entries()) {
    const found = command.commands.find((each) => each.name() === word)
    if (found === undefined) continue
    path.push(word)
    command = found
    const early = argv.slice(0, place).find((each) => optionOf(command, each) !== undefined)
    if (early === undefined) continue
    const line = ['muster', ...path, optionOf(command, early)?.flags].join(' ')
    return new UsageError(
      `the option ${early} must come after the command name`,
      `move the option: \`${line}\``,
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
function withoutOption(argv: readonly string[], program: Command): UsageError | null {
  const [name] = fromSubcommandOn(argv)
  const command = program.commands.find((each) => each.name() === name)
  const file = argv.find((word) => /\.ya?ml$/.test(word))
  if (file === undefined || command === undefined || optionOf(command, '--config') === undefined) return null
  return new UsageError(
    `the configuration file ${file} needs --config in front of it`,
    `write --config ${file}`,
  )
}

const optionOf = (command: Command, word: string): Option | undefined =>
  command.options.find(({ long }) => long === word.split('=')[0])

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
function commandsMeantBy(word: string, program: Command): string[] {
  const bySynonym = Object.keys(SYNONYMS).filter((command) => SYNONYMS[command]?.includes(word))
  if (bySynonym.length > 0) return bySynonym
  const group = program.commands.find(({ commands }) => commands.some((command) => command.name() === word))
  return group === undefined ? [] : [`${group.name()} ${word}`]
}

/** Groups of synonyms for "did you mean" hints, so that the unknown subcommand `delete` suggests `remove`. */
const ALIASES_IN_GROUPS: readonly (readonly string[])[] = [
  ['create', 'generate', 'new', 'make', 'save', 'add'],
  ['delete', 'rm', 'remove'],
  ['show', 'ls', 'list', 'print'],
]

const aliasOf = (word: string, known: readonly string[]): string =>
  ALIASES_IN_GROUPS.find((words) => words.includes(word))?.find((each) => known.includes(each)) ?? word

function subcommandOf(group: Command, word: string): Command {
  const found = group.commands.find((command) => command.name() === word)
  if (found === undefined) throw unknownCommand(group, word)
  return found
}

function unknownCommand(group: Command, word: string): UsageError {
  const path = group.parent === null ? '' : `${pathOf(group)} `
  const meant = group.parent === null ? commandsMeantBy(word, group) : []
  const suggestions = meant.map((command) => `\`muster ${command}\``).join(' or ')
  const shown = group
    .createHelp()
    .visibleCommands(group)
    .map((command) => command.name())
  return new UsageError(
    `unknown command ${path}${word}`,
    meant.length === 0
      ? nearest(aliasOf(word, shown), shown, 'commands')
      : `did you mean ${suggestions}? \`muster help\` lists all commands`,
  )
}
