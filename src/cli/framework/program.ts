/** Builds the CLI, loads and runs the requested command, and reports errors. */

import { Command, CommanderError } from 'commander'
import { chooseCluster } from '../sites/choose-cluster.ts'
import type { Io, Output } from '../terminal/io.ts'
import { reflowText } from '../terminal/terminal.ts'
import { versionText } from '../version.ts'
import { protectKubectlArguments, stripLeadingClusterOptions } from './argv.ts'
import {
  type CliFeature,
  type CommandLoaders,
  type Context,
  createContext,
  type DaemonAccess,
} from './context.ts'
import { EXIT } from './errors.ts'
import { groupItems } from './help-groups.ts'
import { addHelp, misplacedOptionError, mistypedCommandError } from './unknown-commands.ts'

const FIRST_STEPS = `To form a cluster:
  muster token new --expect 3 --network shop-12   once, anywhere
  muster up                                       on every machine (same token)
  muster status                                   on any machine
`

const HELP = `
To manage a remote cluster, register it with \`muster context add\`, then run \`muster --cluster NAME COMMAND\`. These
commands only work locally: up, doctor, boot, disk, adopt, reset, image, bundle, and run without --all.

Exit codes: 0 success, 1 failure, 2 usage or configuration error, 3 daemon unreachable. With --json, stdout contains
exactly one JSON document. Errors have the form {"error": {"code", "message", "hint"}}, and are also printed as text on
stderr.

Open these ports between the machines: 7946/tcp, 7946/udp, 51871/udp and 5353/udp. Also allow all traffic on the muster0
interface and from the pod CIDR.

To update or remove muster, see docs/updating-muster.md and docs/installing.md. The packages install the manual in
share/doc/muster under /usr or /usr/local.

Environment variables: MUSTER_TOKEN_FILE, MUSTER_CONFIG, MUSTER_STATE, MUSTER_SOCKET, MUSTER_CLUSTER, MUSTER_CONTEXTS,
MUSTER_KEY_FILE, MUSTER_LOG, MUSTER_K3S_MIRROR, MUSTER_POWEROFF, NO_COLOR.

All machines use the same configuration file, /etc/muster/muster.yaml. Only the token is required:
  muster: {token: muster1…}`

interface ClusterOption {
  readonly cluster?: string
}

/** Selects the command modules to load. Loading all of them takes almost a second on a slow CPU. */
function selectCommandLoaders(
  argv: readonly string[],
  loaderTables: readonly CommandLoaders[],
): [string, CommandLoaders[string]][] {
  const [firstArg = '', topic] = stripLeadingClusterOptions(argv)
  const allLoaders = loaderTables.flatMap((list) => Object.entries(list))
  const matchingLoaders = allLoaders.filter(([name]) => name === (firstArg === 'help' ? topic : firstArg))

  if (firstArg !== 'completion' && matchingLoaders.length > 0) return matchingLoaders
  return ['--version', '-V'].includes(firstArg) ? [] : allLoaders
}

/** Parses the command line, runs the command, and returns the exit code. */
export async function runCli(
  loaders: CommandLoaders,
  rawArgv: readonly string[],
  version: string,
  io: Io,
  access: DaemonAccess,
  features: readonly CliFeature[],
): Promise<number> {
  const argv = protectKubectlArguments(rawArgv)
  let exitCode: number = EXIT.fine
  const context = createContext(
    io,
    version,
    access,
    (code) => {
      exitCode = code
    },
    features,
  )
  const program = await buildProgram(context, loaders, argv)

  try {
    await program.parseAsync([...argv], { from: 'user' })
    return exitCode
  } catch (error) {
    if (error instanceof CommanderError && error.exitCode === 0) return EXIT.fine
    // commander has already printed the help on stderr.
    if (error instanceof CommanderError && error.code === 'commander.help') return EXIT.usage
    const { reportError } = await import('./report-error.ts')
    return reportError(
      misplacedOptionError(error, argv, program) ?? mistypedCommandError(error, program) ?? error,
      findHelpCommand(argv, program),
      argv.includes('--json'),
      context,
    )
  }
}

export async function buildProgram(
  context: Context,
  loaders: CommandLoaders,
  argv: readonly string[] = [],
): Promise<Command> {
  const { stdout, stderr } = context.io

  // Do not register the global --version option for `muster app apply`. That command has its own --version, for the
  // version of a Helm chart, and the global option would override it.
  const versionFlags =
    stripLeadingClusterOptions(argv)[0] === 'app' && argv.includes('apply') ? '-V' : '-V, --version'
  const program = new Command('muster')
    .usage('<command> [options]')
    .description('Turns identical machines into one cluster, from one network token.')
    .version(versionText(context), versionFlags, 'show the version')
    .option(
      '--cluster <cluster>',
      'run the command against this cluster from `muster context list` (default: $MUSTER_CLUSTER)',
    )
    .helpOption('-h, --help', 'show this help')
    .configureHelp({ groupItems })
    .helpCommand(false)
    .addHelpText('before', FIRST_STEPS)
    .addHelpText('after', HELP)
    .hook('preAction', (rootCommand, command) =>
      chooseCluster(command, rootCommand.opts<ClusterOption>().cluster, context),
    )
    .exitOverride()
    .configureOutput({
      writeOut: (text) => void stdout.write(reflowText(text, helpWidth(stdout))),
      writeErr: (text) => void stderr.write(reflowText(text, helpWidth(stderr))),
      outputError: () => undefined,
      getOutHelpWidth: () => helpWidth(stdout),
      getErrHelpWidth: () => helpWidth(stderr),
      getOutHasColors: () => false,
      getErrHasColors: () => false,
    })

  for (const [name, load] of selectCommandLoaders(argv, [
    loaders,
    ...context.features.map(({ commands }) => commands),
  ])) {
    // If the command already exists, the loader receives it instead of the program, and adds subcommands to it.
    ;(await load())(program.commands.find((command) => command.name() === name) ?? program, context)
  }
  addHelp(program)

  return program
}

const DEFAULT_HELP_WIDTH = 100

/**
 * Returns the width for help text. The default width is used if the terminal reports 0 columns, as serial consoles do.
 */
const helpWidth = ({ columns }: Output): number => columns || DEFAULT_HELP_WIDTH

function findHelpCommand(argv: readonly string[], program: Command): string {
  const commandPath = ['muster']
  let group: Command | undefined = program
  for (const arg of stripLeadingClusterOptions(argv)) {
    group = group.commands.find((command) => command.name() === arg)
    if (group === undefined) break
    commandPath.push(arg)
  }
  return [...commandPath, '--help'].join(' ')
}
