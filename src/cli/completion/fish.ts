/** Generates the completion script for fish, with one rule per subcommand and option. */
import type { CompletionOption, CompletionSubcommand, CompletionValue } from './completion-words.ts'

/** Returns the fish script, for use with `source` or in ~/.config/fish/completions. */
export const fishScript = (subcommands: readonly CompletionSubcommand[]): string => `function __muster_nodes
  muster node list 2>/dev/null | sed -n '2,$s/ .*//p'
end
function __muster_clusters
  muster context list 2>/dev/null | sed -n '2,$s/ .*//p'
end
function __muster_at
  set -l cmd muster
  set -l words (commandline -opc)
  set -e words[1]
  for word in $words
    if contains -- "$cmd $word" ${subcommands.map(({ path }) => fishQuoted(path)).join(' ')}
      set cmd "$cmd $word"
    end
  end
  test "$cmd" = "$argv[1]"
end
complete -c muster -f
${subcommands.flatMap(subcommandRules).join('\n')}
`

function subcommandRules({
  path,
  subcommands,
  options,
  argumentValue: takes,
}: CompletionSubcommand): string[] {
  const rulePrefix = `complete -c muster -n ${fishQuoted(`__muster_at ${fishQuoted(path)}`)}`
  return [
    ...subcommands.map(
      ({ word, description }) => `${rulePrefix} -a ${fishQuoted(word)} -d ${fishQuoted(description)}`,
    ),
    ...(subcommands.length > 0 || takes === null || takes === 'text'
      ? []
      : [`${rulePrefix} ${candidateFlags(takes)}`]),
    ...options.map((option) => `${rulePrefix} ${optionRule(option)}`),
  ]
}

const optionRule = ({ word, description, value }: CompletionOption): string =>
  [
    word.startsWith('--') ? `-l ${word.slice(2)}` : `-s ${word.slice(1)}`,
    `-d ${fishQuoted(description)}`,
    ...(value === null ? [] : [value === 'text' ? '-x' : `-r ${candidateFlags(value)}`]),
  ].join(' ')

function candidateFlags(value: Exclude<CompletionValue, 'text'>): string {
  switch (value) {
    case 'file':
      return '-F'
    case 'directory':
      return `-f -a ${fishQuoted('(__fish_complete_directories)')}`
    case 'node':
      return `-f -a ${fishQuoted('(__muster_nodes)')}`
    case 'cluster':
      return `-f -a ${fishQuoted('(__muster_clusters)')}`
    default:
      return `-f -a ${fishQuoted(value.join(' '))}`
  }
}

const fishQuoted = (text: string): string => `'${text.replaceAll('\\', '\\\\').replaceAll("'", "\\'")}'`
