import type { Command } from 'commander'

/** Returns a command's full name without the program's name, such as `snapshot bucket set`. */
export function commandPathOf(command: Command): string {
  const parentCommand = command.parent
  return parentCommand === null || parentCommand.parent === null
    ? command.name()
    : `${commandPathOf(parentCommand)} ${command.name()}`
}
