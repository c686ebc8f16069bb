/** What shells complete, from the verbs' own declarations. */
import type { Argument, Command, Option } from 'commander'

export interface CompletionWord {
  readonly word: string
  readonly about: string
}

/** Words, or what the shell looks up. `text`: nothing to complete. */
export type CompletionValue = readonly string[] | 'file' | 'directory' | 'node' | 'cluster' | 'text'

export interface CompletionOption extends CompletionWord {
  readonly value: CompletionValue | null
}

export interface CompletionSubcommand {
  /** `muster token new`. */
  readonly path: string
  readonly about: string
  readonly verbs: readonly CompletionWord[]
  readonly options: readonly CompletionOption[]
  readonly takes: CompletionValue | null
}

export function subcommandsOf(
  program: Command,
  path = program.name(),
  root = program,
): CompletionSubcommand[] {
  const help = program.createHelp()
  const commands = help.visibleCommands(program)
  const verbs = commands.map((verb) => ({ word: verb.name(), about: verb.summary() }))
  const [argument] = program.registeredArguments
  const own: CompletionSubcommand = {
    path,
    about: program.summary() || program.description(),
    verbs,
    options: help.visibleOptions(program).flatMap(wordsOf),
    takes: argument === undefined ? null : argumentValue(argument, root),
  }
  return [own, ...commands.flatMap((verb) => subcommandsOf(verb, `${path} ${verb.name()}`, root))]
}

function wordsOf(option: Option): CompletionOption[] {
  const name = /[<[]([^>\].]+)/.exec(option.flags)?.[1]
  const value = name === undefined ? null : (option.argChoices ?? kindOf(name))
  return [option.long, option.short]
    .filter((word) => word !== undefined)
    .map((word) => ({ word, about: option.description, value }))
}

function argumentValue(argument: Argument, root: Command): CompletionValue {
  if (argument.name() === 'verb') return root.commands.map((verb) => verb.name())
  return argument.argChoices ?? kindOf(argument.name())
}

/** By the placeholder in the help, such as `<file>`. */
function kindOf(placeholder: string): CompletionValue {
  switch (placeholder) {
    case 'file':
    case 'path':
      return 'file'
    case 'directory':
      return 'directory'
    case 'node':
    case 'old':
    case 'new':
      return 'node'
    case 'cluster':
      return 'cluster'
    default:
      return 'text'
  }
}
