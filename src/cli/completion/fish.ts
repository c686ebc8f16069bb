/** Completion for fish: one rule for each word. */
import type { CompletionOption, CompletionSubcommand, CompletionValue } from './completion-words.ts'

/** For `source`, or ~/.config/fish/completions. */
export const fishScript = (verbs: readonly CompletionSubcommand[]): string => `function __muster_nodes
  muster node list 2>/dev/null | sed -n '2,$s/ .*//p'
end
function __muster_clusters
  muster context list 2>/dev/null | sed -n '2,$s/ .*//p'
end
function __muster_at
  set -l verb muster
  set -l words (commandline -opc)
  set -e words[1]
  for word in $words
    if contains -- "$verb $word" ${verbs.map(({ path }) => quoted(path)).join(' ')}
      set verb "$verb $word"
    end
  end
  test "$verb" = "$argv[1]"
end
complete -c muster -f
${verbs.flatMap(rulesOf).join('\n')}
`

function rulesOf({ path, verbs, options, takes }: CompletionSubcommand): string[] {
  const at = `complete -c muster -n ${quoted(`__muster_at ${quoted(path)}`)}`
  return [
    ...verbs.map(({ word, about }) => `${at} -a ${quoted(word)} -d ${quoted(about)}`),
    ...(verbs.length > 0 || takes === null || takes === 'text' ? [] : [`${at} ${said(takes)}`]),
    ...options.map((option) => `${at} ${optionRule(option)}`),
  ]
}

const optionRule = ({ word, about, value }: CompletionOption): string =>
  [
    word.startsWith('--') ? `-l ${word.slice(2)}` : `-s ${word.slice(1)}`,
    `-d ${quoted(about)}`,
    ...(value === null ? [] : [value === 'text' ? '-x' : `-r ${said(value)}`]),
  ].join(' ')

function said(value: Exclude<CompletionValue, 'text'>): string {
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
