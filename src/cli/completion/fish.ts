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
    if contains -- "$cmd $word" ${subcommands.map(({ path }) => quoted(path)).join(' ')}
      set cmd "$cmd $word"
    end
  end
  test "$cmd" = "$argv[1]"
end
complete -c muster -f
${subcommands.flatMap(rulesOf).join('\n')}
`

function rulesOf({ path, subcommands, options, takes }: CompletionSubcommand): string[] {
  const at = `complete -c muster -n ${quoted(`__muster_at ${quoted(path)}`)}`
  return [
    ...subcommands.map(({ word, about }) => `${at} -a ${quoted(word)} -d ${quoted(about)}`),
    ...(subcommands.length > 0 || takes === null || takes === 'text' ? [] : [`${at} ${candidates(takes)}`]),
    ...options.map((option) => `${at} ${optionRule(option)}`),
  ]
}

const optionRule = ({ word, about, value }: CompletionOption): string =>
  [
    word.startsWith('--') ? `-l ${word.slice(2)}` : `-s ${word.slice(1)}`,
    `-d ${quoted(about)}`,
    ...(value === null ? [] : [value === 'text' ? '-x' : `-r ${candidates(value)}`]),
  ].join(' ')

function candidates(value: Exclude<CompletionValue, 'text'>): string {
  switch (value) {
    case 'file':
      return '-F'
    case 'directory':
      return `-f -a ${quoted('(__fish_complete_directories)')}`
    case 'node':
      return `-f -a ${quoted('(__muster_nodes)')}`
    case 'cluster':
      return `-f -a ${quoted('(__muster_clusters)')}`
    default:
      return `-f -a ${quoted(value.join(' '))}`
  }
}

const quoted = (text: string): string => `'${text.replaceAll('\\', '\\\\').replaceAll("'", "\\'")}'`
