/** Generates random command lines from the subcommands, arguments and flags that the CLI declares. */
import type { Argument, Command, Option } from 'commander'
import type { Random } from '../../sim/engine/random.ts'
import { buildFullProgram } from '../../src/cli/command.ts'
import { processIo } from '../../src/cli/terminal/io.ts'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { clusterKeys, isList, validValue } from './keys.ts'
import { CONTEXT, FALLBACK_ARGUMENTS, FOR_SUBCOMMANDS, INVALID_ARGUMENTS, samplesFor } from './samples.ts'

/** The excluded subcommands, with the reason. Endless subcommands are included, and get interrupted. */
export const NOT_DRAWN: Readonly<Record<string, string>> = {
  up: 'it is the daemon, which the lab starts and stops',
  reset: 'it makes a member a new machine, on purpose',
  'node remove': 'it takes a machine out of the cluster for good',
  'node revoke': 'it shuts a machine out for good',
  'cloud-config': 'only the boot of muster’s own Debian calls it',
  'disk open': 'it needs an encrypted disk, and its recovery key',
  'disk wait': 'only the boot of an encrypted disk calls it',
  screen: 'only muster’s own Debian calls it, and it talks to that machine’s agetty',
  shutdown: 'it stops all apps, and powers off all machines',
  'kairos-provider': 'only kairos-agent calls it, and it installs a service',
}

export interface CliCommand {
  /** The full subcommand name, such as `config set`. */
  readonly name: string
  readonly command: Command
}

/** The command tree is cached, because each `processIo` call adds listeners to the standard streams. */
let whole: Promise<Command> | undefined

export async function allSubcommands(): Promise<CliCommand[]> {
  const below = (group: Command, words: readonly string[]): CliCommand[] =>
    group.commands.flatMap((command) => {
      const path = [...words, command.name()]
      // `events` is a command, and also has a subcommand.
      const isSubcommand = command.commands.length === 0 || command.options.length > 0
      return [...(isSubcommand ? [{ name: path.join(' '), command }] : []), ...below(command, path)]
    })
  whole ??= buildFullProgram('drawn', processIo())
  return below(await whole, [])
}

/** `careful` generates valid commands. `careless` adds flags, invalid values and wrong argument counts. */
export type Mode = 'careful' | 'careless'

/** Returns the arguments after `muster`. @param key the configuration key to use; random by default */
export function drawLine(subcommand: CliCommand, mode: Mode, random: Random, key?: string): string[] {
  const isCareless = mode === 'careless'
  const orWrong = (word: string): string =>
    isCareless && random.perMille(400) ? random.pick(INVALID_ARGUMENTS) : word
  const wordFor = ({ argChoices, description }: Argument | Option, placeholder: string): string =>
    random.pick(
      argChoices ??
        samplesFor(FOR_SUBCOMMANDS, `${subcommand.name} ${placeholder} ${description}`) ??
        FALLBACK_ARGUMENTS,
    )

  const flags = subcommand.command.options.flatMap((option) => {
    if (option.long === undefined || !random.perMille(chanceOf(option, mode))) return []
    const placeholder = /[<[]([\w-]+)/.exec(option.flags)?.[1]
    if (placeholder === undefined) return [option.long]
    return [`${option.long}=${orWrong(wordFor(option, `${option.long} <${placeholder}>`))}`]
  })
  const right =
    keyArguments(subcommand, mode, random, key) ??
    subcommand.command.registeredArguments
      .filter(({ required }) => required || random.perMille(700))
      .map((argument) => wordFor(argument, `<${argument.name()}>`))
  const words = right.map(orWrong)
  if (isCareless && random.perMille(100)) words.pop()
  if (isCareless && random.perMille(100)) words.push(random.pick(INVALID_ARGUMENTS))
  const asksDaemon = subcommand.command.options.some(({ long }) => long === '--socket')
  const mayBeRemote = isCareless || (asksDaemon && !flags.some((flag) => flag.startsWith('--socket')))
  const remotely = mayBeRemote && random.perMille(150) ? ['--cluster', CONTEXT] : []
  const dashes = words.some((word) => word.startsWith('-')) ? ['--'] : []
  const line = [...subcommand.name.split(' '), ...flags, ...dashes, ...words]
  // With a given configuration key, run locally, because an earlier step may have removed the operator key.
  return key === undefined ? [...remotely, ...line] : line.filter((word) => !word.startsWith('--key='))
}

/** Returns the probability of passing this option, per mille. */
function chanceOf({ long, mandatory }: Option, mode: Mode): number {
  const isNeeded = mandatory || long === '--yes'
  if (mode === 'careless') return isNeeded ? 850 : 300
  if (isNeeded) return 1_000
  return long === '--dry-run' ? 0 : 200
}

/** Returns null unless the subcommand takes configuration keys. */
function keyArguments({ name }: CliCommand, mode: Mode, random: Random, given?: string): string[] | null {
  const keyOf = (fits: (key: string) => boolean): string =>
    given ??
    random.pick(mode === 'careless' && random.perMille(300) ? musterKeys() : clusterKeys().filter(fits))
  const textOf = (value: unknown): string => (typeof value === 'string' ? value : JSON.stringify(value))
  switch (name) {
    case 'config unset':
      return [keyOf(() => true)]
    case 'config set': {
      const key = keyOf(() => true)
      return [key, textOf(validValue(key, random))]
    }
    case 'config add':
    case 'config remove': {
      const key = keyOf(isList)
      return [key, ...[validValue(key, random)].flat().map(textOf)]
    }
    default:
      return null
  }
}
