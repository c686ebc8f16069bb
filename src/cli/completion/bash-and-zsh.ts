/** Generates the completion scripts for bash and zsh. */
import { shellQuoted } from '../../core/base/shell-quoted.ts'
import type {
  CompletionOption,
  CompletionSubcommand,
  CompletionValue,
  CompletionWord,
} from './completion-words.ts'

/** Returns the bash script, for use with `eval` or in ~/.local/share/bash-completion/completions. */
export const bashScript = (
  subcommands: readonly CompletionSubcommand[],
): string => `${sharedFunctions(subcommands)}
_muster() {
  local typed=$2 before=$3 cmd=muster line i lines=()
  for ((i = 1; i < COMP_CWORD; i++)); do
    if _muster_is_command "$cmd \${COMP_WORDS[i]}"; then cmd="$cmd \${COMP_WORDS[i]}"; fi
  done
  mapfile -t lines < <(_muster_after "$cmd" "$before" "$typed")
  case "\${lines[0]-}" in
    :file) compopt -o filenames 2>/dev/null; mapfile -t COMPREPLY < <(compgen -f -- "$typed"); return ;;
    :directory) compopt -o filenames 2>/dev/null; mapfile -t COMPREPLY < <(compgen -d -- "$typed"); return ;;
    :node) mapfile -t lines < <(_muster_nodes) ;;
    :cluster) mapfile -t lines < <(_muster_clusters) ;;
    :text) lines=() ;;
  esac
  COMPREPLY=()
  for line in "\${lines[@]}"; do
    line=\${line%%$'\\t'*}
    if [[ $line == "$typed"* ]]; then COMPREPLY+=("$line"); fi
  done
}
complete -F _muster muster
`

/** Returns the zsh script, for use with `eval` after compinit or as the file `_muster` in $fpath. */
export const zshScript = (subcommands: readonly CompletionSubcommand[]): string => `#compdef muster
${sharedFunctions(subcommands)}
_muster() {
  local typed=$words[CURRENT] before=$words[CURRENT-1] cmd=muster word line
  local -a lines shown
  for word in \${words[2,CURRENT-1]}; do
    if _muster_is_command "$cmd $word"; then cmd="$cmd $word"; fi
  done
  lines=("\${(@f)$(_muster_after "$cmd" "$before" "$typed")}")
  case $lines[1] in
    :file) _files; return ;;
    :directory) _files -/; return ;;
    :node) lines=("\${(@f)$(_muster_nodes)}") ;;
    :cluster) lines=("\${(@f)$(_muster_clusters)}") ;;
    :text) return 1 ;;
  esac
  for line in $lines; do
    word=\${line%%$'\\t'*}
    shown+=("\${word//:/\\\\:}\${\${line#$word}/$'\\t'/:}")
  done
  _describe 'muster' shown
}
if [ "\${funcstack[1]-}" = _muster ]; then _muster; else compdef _muster muster; fi
`

/**
 * Returns the functions that bash and zsh share. `_muster_after COMMAND PREVIOUS TYPED` prints one candidate per line
 * with a tab and its description, or a marker such as `:file` or `:node` that the caller expands.
 */
const sharedFunctions = (subcommands: readonly CompletionSubcommand[]): string => `_muster_is_command() {
  case "$1" in
    ${subcommands.map(({ path }) => shellQuoted(path)).join(' | ')}) return 0 ;;
  esac
  return 1
}
_muster_nodes() {
  muster node list 2>/dev/null | sed -n '2,$s/ .*//p'
}
_muster_clusters() {
  muster context list 2>/dev/null | sed -n '2,$s/ .*//p'
}
_muster_after() {
  case "$1 $2" in
${subcommands.flatMap(({ path, options }) => options.flatMap((option) => valueRules(path, option))).join('\n')}
  esac
  case "$3" in
    -*) case "$1" in
${subcommands.map(({ path, options }) => `      ${shellQuoted(path)}) ${printWordsCommand(options)} ;;`).join('\n')}
    esac ;;
    *) case "$1" in
${subcommands.flatMap((subcommand) => positionalRules(subcommand)).join('\n')}
    esac ;;
  esac
}`

const valueRules = (path: string, { word, value }: CompletionOption): string[] =>
  value === null ? [] : [`    ${shellQuoted(`${path} ${word}`)}) ${printCandidatesCommand(value)}; return ;;`]

function positionalRules({ path, subcommands, argumentValue }: CompletionSubcommand): string[] {
  if (subcommands.length > 0) return [`      ${shellQuoted(path)}) ${printWordsCommand(subcommands)} ;;`]
  return argumentValue === null
    ? []
    : [`      ${shellQuoted(path)}) ${printCandidatesCommand(argumentValue)} ;;`]
}

const printCandidatesCommand = (value: CompletionValue): string =>
  typeof value === 'string'
    ? `echo :${value}`
    : printWordsCommand(value.map((word) => ({ word, description: word })))

const printWordsCommand = (words: readonly CompletionWord[]): string =>
  [
    'printf',
    shellQuoted('%s\\n'),
    ...words.map(({ word, description }) => shellQuoted(`${word}\t${description}`)),
  ].join(' ')
