import type { Command } from 'commander'

/** Returns a command's full name without the program's name, such as `snapshot bucket set`. */
export function pathOf(command: Command): string {
  const parentCommand = command.parent
  return parentCommand === null || parentCommand.parent === null
    ? command.name()
    : `${pathOf(parentCommand)} ${command.name()}`
}
