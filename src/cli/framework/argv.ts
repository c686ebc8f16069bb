/** Preprocesses the command line before commander parses it. */

/** Returns the command-line arguments without any leading `--cluster NAME` options. */
export function fromSubcommandOn(argv: readonly string[]): readonly string[] {
  const [first, , ...rest] = argv
  if (first === '--cluster') return fromSubcommandOn(rest)
  return first?.startsWith('--cluster=') ? fromSubcommandOn(argv.slice(1)) : argv
}

/** Maps old command names, which still work as aliases, to their current names. The first matching entry is used. */
const ALIASES: readonly (readonly [former: readonly string[], current: readonly string[]])[] = [
  [['act', 'run'], ['run']],
  [
    ['act', 'output'],
    ['rollout', 'output'],
  ],
  [['act'], ['lock']],
  [['page'], ['dashboard']],
]

/** Replaces an alias in a command line with the command's current name. `kubectl` is short for `kubectl --`. */
export function resolveAlias(argv: readonly string[]): readonly string[] {
  let words = fromSubcommandOn(argv)
  if (words[0] === 'help') words = words.slice(1)
  const before = argv.slice(0, argv.length - words.length)
  // --cluster may also stand between a command and its subcommand.
  const rest = fromSubcommandOn(words.slice(1))
  const between = words.slice(1, words.length - rest.length)
  const path = [...words.slice(0, 1), ...rest]
  const found = ALIASES.find(([former]) => former.every((word, index) => path[index] === word))
  return found === undefined
    ? protectKubectlArguments(argv)
    : [...before, ...found[1], ...between, ...path.slice(found[0].length)]
}

/** Inserts `--` after `muster kubectl`, so that kubectl gets its arguments unchanged, including its own `--`. */
function protectKubectlArguments(argv: readonly string[]): readonly string[] {
  const [command, ...rest] = fromSubcommandOn(argv)
  if (command !== 'kubectl' || ['--', '--help', '-h', undefined].includes(rest[0])) return argv
  return argv.toSpliced(argv.length - rest.length, 0, '--')
}

/** Whether the command line asks only for the list of commands. */
export const isOverview = (argv: readonly string[]): boolean =>
  argv.length <= 1 && [undefined, 'help', '--help', '-h'].includes(argv[0])
