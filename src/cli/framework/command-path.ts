import type { Command } from 'commander'

/** Returns a command's full name without the program's name, such as `snapshot bucket set`. */
export function pathOf(command: Command): string {
  const above = command.parent
  return above === null || above.parent === null ? command.name() : `${pathOf(above)} ${command.name()}`
}
