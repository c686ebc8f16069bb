/** Only `--cluster NAME` may come before the verb. */
export function fromSubcommandOn(argv: readonly string[]): readonly string[] {
  const [first, , ...rest] = argv
  if (first === '--cluster') return fromSubcommandOn(rest)
  return first?.startsWith('--cluster=') ? fromSubcommandOn(argv.slice(1)) : argv
}
