/** Preprocesses the command line before commander parses it. */

/** Returns the command-line arguments without any leading `--cluster NAME` options. */
export function stripLeadingClusterOptions(argv: readonly string[]): readonly string[] {
  const [firstArg, , ...remainingArgs] = argv
  if (firstArg === '--cluster') return stripLeadingClusterOptions(remainingArgs)
  return firstArg?.startsWith('--cluster=') ? stripLeadingClusterOptions(argv.slice(1)) : argv
}

/** Inserts `--` after `muster kubectl`, so that kubectl gets its arguments unchanged, including its own `--`. */
export function protectKubectlArguments(argv: readonly string[]): readonly string[] {
  const [command, ...kubectlArgs] = stripLeadingClusterOptions(argv)
  if (command !== 'kubectl' || ['--', '--help', '-h', undefined].includes(kubectlArgs[0])) return argv
  return argv.toSpliced(argv.length - kubectlArgs.length, 0, '--')
}

/** Whether the command line asks only for the list of commands. */
export const isOverviewRequest = (argv: readonly string[]): boolean =>
  argv.length <= 1 && [undefined, 'help', '--help', '-h'].includes(argv[0])
