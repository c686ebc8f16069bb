/** Implements `muster up`, which runs the daemon. */

import type { Command } from 'commander'
import {
  type ConfigOption,
  type Context,
  collectValues,
  withConfig,
  withSocket,
} from './framework/context.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'

interface UpOptions extends ConfigOption {
  readonly state?: string
  readonly socket?: string
  readonly interface?: string
  readonly listen?: readonly string[]
}

const HELP = `
The daemon runs until SIGTERM or Ctrl-C, and logs to stderr. Set the log format and level with
MUSTER_LOG=json|text,debug|info|warn|error.

Exit codes: 0 stopped by a signal, 1 failure, 2 usage or configuration error.

Examples:
  muster up
  muster up --config /etc/muster/node.yaml --state /var/lib/muster
  muster up --config lab.yaml --state ./one --socket ./one.sock --listen 127.0.0.1`

export function addUp(program: Command, context: Context): void {
  withSocket(withConfig(program.command('up')))
    .helpGroup(HELP_GROUPS.setup)
    .summary('run the daemon on this machine')
    .description(
      'Runs the daemon in the foreground. It finds the other machines, forms a cluster with them or joins theirs, and runs Kubernetes.',
    )
    .option(
      '--state <directory>',
      'the state directory (default: $MUSTER_STATE, else /var/lib/muster, on Kairos /usr/local/muster)',
    )
    .option('--interface <name>', 'name of the WireGuard interface (default: muster0)')
    .option(
      '--listen <address>',
      'IP or IP:PORT to listen on; can be repeated (default: all, port 7946)',
      collectValues,
    )
    .addHelpText('after', HELP)
    .action((options: UpOptions) => up(options, context))
}

async function up(options: UpOptions, { io, build, setExitCode }: Context): Promise<void> {
  const { config, state, socket, interface: interfaceName, listen } = options
  const flags = {
    ...(state === undefined ? {} : { state }),
    ...(socket === undefined ? {} : { socket }),
    ...(interfaceName === undefined ? {} : { interfaceName }),
    ...(listen === undefined ? {} : { listen }),
  }

  setExitCode(await io.runDaemon({ files: config ?? [], env: io.env, flags }, build))
}
