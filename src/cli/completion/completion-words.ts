/** Extracts the completion candidates from the command definitions. */
import type { Argument, Command, Option } from 'commander'

export interface CompletionWord {
  readonly word: string
  readonly description: string
}

/** The shell completions for an argument: a fixed list, or a category such as `file`. `text` means no completions. */
export type CompletionValue = readonly string[] | 'file' | 'directory' | 'node' | 'cluster' | 'text'

export interface CompletionOption extends CompletionWord {
  readonly value: CompletionValue | null
}

export interface CompletionSubcommand {
  /** The full command name, such as `muster token new`. */
  readonly path: string
  readonly description: string
  readonly subcommands: readonly CompletionWord[]
  readonly options: readonly CompletionOption[]
  readonly argumentValue: CompletionValue | null
}

export function listCompletionSubcommands(
  program: Command,
  path = program.name(),
  root = program,
): CompletionSubcommand[] {
  const help = program.createHelp()
  const commands = help.visibleCommands(program)
  const subcommands = commands.map((command) => ({ word: command.name(), description: command.summary() }))
  const [argument] = program.registeredArguments

  const currentCommand: CompletionSubcommand = {
    path,
    description: program.summary() || program.description(),
    subcommands,
    options: help.visibleOptions(program).flatMap(optionCompletions),
    argumentValue: argument === undefined ? null : argumentValue(argument, root),
  }
  return [
    currentCommand,
    ...commands.flatMap((command) => listCompletionSubcommands(command, `${path} ${command.name()}`, root)),
  ]
}

function optionCompletions(option: Option): CompletionOption[] {
  const placeholder = /[<[]([^>\].]+)/.exec(option.flags)?.[1]
  const value = placeholder === undefined ? null : (option.argChoices ?? toValueKind(placeholder))
  return [option.long, option.short]
    .filter((word) => word !== undefined)
    .map((word) => ({ word, description: option.description, value }))
}

function argumentValue(argument: Argument, root: Command): CompletionValue {
  if (argument.name() === 'topic') return root.commands.map((command) => command.name())
  return argument.argChoices ?? toValueKind(argument.name())
}

/** Infers the type of a value from its placeholder in the help, such as `<file>`. */
function toValueKind(placeholder: string): CompletionValue {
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
