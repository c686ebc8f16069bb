/** Preprocesses the command line before commander parses it. */

/** Returns the command-line arguments without any leading `--cluster NAME` options. */
export function stripLeadingClusterOptions(argv: readonly string[]): readonly string[] {
  const [firstArg, , ...remainingArgs] = argv
  if (firstArg === '--cluster') return stripLeadingClusterOptions(remainingArgs)
  return firstArg?.startsWith('--cluster=') ? stripLeadingClusterOptions(argv.slice(1)) : argv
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

/** Replaces an alias in a command line with the command's current name, and inserts `--` after `kubectl`. */
export function resolveAlias(argv: readonly string[]): readonly string[] {
  let commandArgs = stripLeadingClusterOptions(argv)
  if (commandArgs[0] === 'help') commandArgs = commandArgs.slice(1)
  const leadingArgs = argv.slice(0, argv.length - commandArgs.length)

  // --cluster may also stand between a command and its subcommand.
  const subcommandArgs = stripLeadingClusterOptions(commandArgs.slice(1))
  const clusterOptionArgs = commandArgs.slice(1, commandArgs.length - subcommandArgs.length)
  const commandPath = [...commandArgs.slice(0, 1), ...subcommandArgs]

  const alias = ALIASES.find(([former]) => former.every((arg, index) => commandPath[index] === arg))
  return alias === undefined
    ? protectKubectlArguments(argv)
    : [...leadingArgs, ...alias[1], ...clusterOptionArgs, ...commandPath.slice(alias[0].length)]
}

/** Inserts `--` after `muster kubectl`, so that kubectl gets its arguments unchanged, including its own `--`. */
function protectKubectlArguments(argv: readonly string[]): readonly string[] {
  const [command, ...kubectlArgs] = stripLeadingClusterOptions(argv)
  if (command !== 'kubectl' || ['--', '--help', '-h', undefined].includes(kubectlArgs[0])) return argv
  return argv.toSpliced(argv.length - kubectlArgs.length, 0, '--')
}

/** Whether the command line asks only for the list of commands. */
export const isOverviewRequest = (argv: readonly string[]): boolean =>
  argv.length <= 1 && [undefined, 'help', '--help', '-h'].includes(argv[0])
