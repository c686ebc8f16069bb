/** Completion for bash and zsh. */
import { shellQuoted } from '../../core/base/shell-quoted.ts'
import type {
  CompletionOption,
  CompletionSubcommand,
  CompletionValue,
  CompletionWord,
} from './completion-words.ts'

/** For `eval` or ~/.local/share/bash-completion/completions. */
export const bashScript = (verbs: readonly CompletionSubcommand[]): string => `${common(verbs)}
_muster() {
  local typed=$2 before=$3 verb=muster line i lines=()
  for ((i = 1; i < COMP_CWORD; i++)); do
    if _muster_is_verb "$verb \${COMP_WORDS[i]}"; then verb="$verb \${COMP_WORDS[i]}"; fi
  done
  mapfile -t lines < <(_muster_after "$verb" "$before" "$typed")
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

/** For `eval` after compinit, or as a file `_muster` in a folder of $fpath. */
export const zshScript = (verbs: readonly CompletionSubcommand[]): string => `#compdef muster
${common(verbs)}
_muster() {
  local typed=$words[CURRENT] before=$words[CURRENT-1] verb=muster word line
  local -a lines shown
  for word in \${words[2,CURRENT-1]}; do
    if _muster_is_verb "$verb $word"; then verb="$verb $word"; fi
  done
  lines=("\${(@f)$(_muster_after "$verb" "$before" "$typed")}")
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
 * `_muster_after VERB BEFORE TYPED` prints candidates for TYPED, each with a tab and its description, or
 * `:file`, `:node` and so on, for the shell to look up.
 */
const common = (verbs: readonly CompletionSubcommand[]): string => `_muster_is_verb() {
  case "$1" in
    ${verbs.map(({ path }) => shellQuoted(path)).join(' | ')}) return 0 ;;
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
${verbs.flatMap(({ path, options }) => options.flatMap((option) => valueRules(path, option))).join('\n')}
  esac
  case "$3" in
    -*) case "$1" in
${verbs.map(({ path, options }) => `      ${shellQuoted(path)}) ${listed(options)} ;;`).join('\n')}
    esac ;;
    *) case "$1" in
${verbs.flatMap((verb) => following(verb)).join('\n')}
    esac ;;
  esac
}`

const valueRules = (path: string, { word, value }: CompletionOption): string[] =>
  value === null ? [] : [`    ${shellQuoted(`${path} ${word}`)}) ${said(value)}; return ;;`]

function following({ path, verbs, takes }: CompletionSubcommand): string[] {
  if (verbs.length > 0) return [`      ${shellQuoted(path)}) ${listed(verbs)} ;;`]
  return takes === null ? [] : [`      ${shellQuoted(path)}) ${said(takes)} ;;`]
}

const said = (value: CompletionValue): string =>
  typeof value === 'string' ? `echo :${value}` : listed(value.map((word) => ({ word, about: word })))

const listed = (words: readonly CompletionWord[]): string =>
  ['printf', shellQuoted('%s\\n'), ...words.map(({ word, about }) => shellQuoted(`${word}\t${about}`))].join(
    ' ',
  )
