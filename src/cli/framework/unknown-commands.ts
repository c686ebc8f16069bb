/** `muster help VERB`, and help with mistyped command lines. */
import { type Command, CommanderError, type Option } from 'commander'
import { fromSubcommandOn } from './argv.ts'
import { UsageError } from './errors.ts'
import { nearest } from './nearest.ts'

export function addHelp(program: Command): void {
  program
    .command('help')
    .argument('[verb...]')
    .summary('show the help of a verb')
    .description('Shows the help of a verb, as `muster VERB --help` does.')
    .action((words: readonly string[]) => {
      let found = program
      for (const word of words) found = subcommandOf(found, word)
      found.outputHelp()
    })
}

export function refuseUnknownSubcommands(group: Command): void {
  group.on('command:*', ([word = '']: readonly string[]) => void subcommandOf(group, word))
}

/**
 * Knows three mistakes: an option before its verb (`muster --json status`), a file without `--config`, a
 * command without `--` before it.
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
  let verb = program
  for (const [place, word] of argv.entries()) {
    const found = verb.commands.find((each) => each.name() === word)
    if (found === undefined) continue
    path.push(word)
    verb = found
    const early = argv.slice(0, place).find((each) => optionOf(verb, each) !== undefined)
    if (early === undefined) continue
    const line = ['muster', ...path, optionOf(verb, early)?.flags].join(' ')
    return new UsageError(`${early} is before its verb`, `write it after the verb: \`${line}\``)
  }
  // `muster run --all sh -c true`: -c would be an option of muster.
  const usage = verb.usage()
  if (argv.includes('--') || !usage.includes(' -- ')) return null
  const message = error.message.replace(/^error: /, '')
  return new UsageError(message, `write -- before the command: \`muster ${path.join(' ')} ${usage}\``)
}

/** `muster up my.yaml`: other verbs take the file as an argument. */
function withoutOption(argv: readonly string[], program: Command): UsageError | null {
  const [name] = fromSubcommandOn(argv)
  const verb = program.commands.find((each) => each.name() === name)
  const file = argv.find((word) => /\.ya?ml$/.test(word))
  if (file === undefined || verb === undefined || optionOf(verb, '--config') === undefined) return null
  return new UsageError(`${file} needs --config`, `write --config ${file}`)
}

const optionOf = (verb: Command, word: string): Option | undefined =>
  verb.options.find(({ long }) => long === word.split('=')[0])

const SYNONYMS: ReadonlyMap<string, string> = new Map([
  ...['start', 'init', 'join', 'install', 'bootstrap'].map((word) => [word, 'up'] as const),
  ...['leave', 'uninstall', 'destroy'].map((word) => [word, 'reset'] as const),
  ['update', 'upgrade'],
  ['nodes', 'node list'],
])

/** Within a group any of these means the one that the group has. */
const ALIASES_IN_GROUPS: readonly (readonly string[])[] = [
  ['create', 'generate', 'new', 'make', 'save', 'add'],
  ['delete', 'rm', 'remove'],
  ['show', 'ls', 'list', 'print'],
]
const aliasOf = (word: string, known: readonly string[]): string =>
  ALIASES_IN_GROUPS.find((words) => words.includes(word))?.find((each) => known.includes(each)) ?? word

function subcommandOf(group: Command, word: string): Command {
  const known = group.commands.map((verb) => verb.name())
  const found = group.commands[known.indexOf(word)]
  if (found !== undefined) return found
  const path = group.parent === null ? '' : `${group.name()} `
  const inGroup = group.commands.find(({ commands }) => commands.some((verb) => verb.name() === word))
  const meant = inGroup === undefined ? SYNONYMS.get(word) : `${inGroup.name()} ${word}`
  const shown = group
    .createHelp()
    .visibleCommands(group)
    .map((verb) => verb.name())
  throw new UsageError(
    `unknown verb ${path}${word}`,
    meant === undefined || group.parent !== null
      ? nearest(aliasOf(word, shown), shown, 'verbs')
      : `did you mean \`muster ${meant}\`? \`muster help\` lists all verbs`,
  )
}
