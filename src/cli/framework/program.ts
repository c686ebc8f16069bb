/** The program `muster`: loads a verb, runs it, reports errors. */

import { Command, CommanderError } from 'commander'
import { chooseCluster } from '../sites/choose-cluster.ts'
import type { Io, Output } from '../terminal/io.ts'
import { reflowed } from '../terminal/terminal.ts'
import { versionText } from '../version.ts'
import { fromSubcommandOn, resolveAlias } from './argv.ts'
import { type Connect, type Context, contextOf } from './context.ts'
import { EXIT } from './errors.ts'
import type { CliFeature } from './feature.ts'
import { addHelp, misplacedOption, refuseUnknownSubcommands } from './unknown-commands.ts'

const HELP = `
Exit codes: 0 fine, 1 it failed, 2 wrong usage or configuration, 3 no daemon answers.
With --json stdout is exactly one document; for an error it is {"error": {"code", "message", "hint"}}, and stderr has the
same in words.

Ports to open between the machines: 7946/tcp and 7946/udp, 51871/udp, 5353/udp, and everything on the interface muster0
and from the range of pods.

To update or remove muster, see docs/updating-muster.md and docs/installing.md, which the packages put into
share/doc/muster below /usr or /usr/local.

From your own computer: \`muster context add\` a cluster, then \`muster --cluster NAME VERB\`. That works for all verbs
but up, doctor, boot, disk, adopt, reset, image, bundle, and run without --all: those act on the machine where you type them.

Environment: MUSTER_TOKEN_FILE, MUSTER_CONFIG, MUSTER_STATE, MUSTER_SOCKET, MUSTER_CLUSTER, MUSTER_CONTEXTS, MUSTER_LOG,
MUSTER_K3S_MIRROR, MUSTER_POWEROFF, NO_COLOR.

The configuration is /etc/muster/muster.yaml, the same on all machines. It only needs the token:
  muster: {token: muster1…}

Examples:
  muster token new --expect 3 --network shop-12     once, anywhere
  muster up                                         on every machine, with the same configuration
  muster status                                     on any machine`

interface ClusterOption {
  readonly cluster?: string
}

type CommandAdder = (program: Command, context: Context) => unknown

export type CommandLoaders = Readonly<Record<string, () => Promise<CommandAdder>>>

/** Loading all takes most of a second on a slow core. */
function loadersNeededFor(
  argv: readonly string[],
  lists: readonly CommandLoaders[],
): [string, CommandLoaders[string]][] {
  const [first = ''] = fromSubcommandOn(argv)
  const all = lists.flatMap((list) => Object.entries(list))
  const named = all.filter(([name]) => name === first)
  if (first !== 'completion' && named.length > 0) return named
  return ['--version', '-V'].includes(first) ? [] : all
}

export async function runCli(
  verbs: CommandLoaders,
  given: readonly string[],
  version: string,
  io: Io,
  connectTo: Connect,
  features: readonly CliFeature[],
): Promise<number> {
  const argv = resolveAlias(given)
  let exitCode: number = EXIT.fine
  const context = contextOf(
    io,
    version,
    connectTo,
    (code) => {
      exitCode = code
    },
    features,
  )
  const program = await programOf(context, verbs, argv)
  try {
    await program.parseAsync([...argv], { from: 'user' })
    return exitCode
  } catch (error) {
    if (error instanceof CommanderError && error.exitCode === 0) return EXIT.fine
    // commander has already printed the help on stderr.
    if (error instanceof CommanderError && error.code === 'commander.help') return EXIT.usage
    const { reportError } = await import('./report-error.ts')
    return reportError(
      misplacedOption(error, argv, program) ?? error,
      helpFor(argv, program),
      argv.includes('--json'),
      context,
    )
  }
}

export async function programOf(
  context: Context,
  verbs: CommandLoaders,
  argv: readonly string[] = [],
): Promise<Command> {
  const { stdout, stderr } = context.io
  const program = new Command('muster')
    .usage('<verb> [options]')
    .description('Turns identical machines into one cluster, from one network token.')
    .version(versionText(context), '-V, --version', 'show the version')
    .option(
      '--cluster <cluster>',
      'run the verb for this cluster of `muster context list` (default: $MUSTER_CLUSTER)',
    )
    .helpOption('-h, --help', 'show this help, or that of a verb')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .addHelpText('after', HELP)
    .hook('preAction', (whole, verb) => chooseCluster(verb, whole.opts<ClusterOption>().cluster, context))
    .exitOverride()
    .configureOutput({
      writeOut: (text) => void stdout.write(reflowed(text, helpWidth(stdout))),
      writeErr: (text) => void stderr.write(reflowed(text, helpWidth(stderr))),
      outputError: () => undefined,
      getOutHelpWidth: () => helpWidth(stdout),
      getErrHelpWidth: () => helpWidth(stderr),
      getOutHasColors: () => false,
      getErrHasColors: () => false,
    })
  for (const [name, load] of loadersNeededFor(argv, [
    verbs,
    ...context.features.map(({ commands }) => commands),
  ]))
    (await load())(program.commands.find((each) => each.name() === name) ?? program, context)
  addHelp(program)
  for (const group of [program, ...program.commands.filter(({ commands }) => commands.length > 0)])
    refuseUnknownSubcommands(group)
  return program
}

const HELP_WIDTH = 100

/** A serial console says that it has 0 columns. */
const helpWidth = ({ columns }: Output): number => columns || HELP_WIDTH

function helpFor(argv: readonly string[], program: Command): string {
  const words = ['muster']
  let group: Command | undefined = program
  for (const word of fromSubcommandOn(argv)) {
    group = group.commands.find((verb) => verb.name() === word)
    if (group === undefined) break
    words.push(word)
  }
  return [...words, '--help'].join(' ')
}
