/** Implements `muster rendezvous`, which runs a rendezvous server. */

import { type Command, InvalidArgumentError } from 'commander'
import { CONFIG_DEFAULTS } from '../config/merging/schema.ts'
import { errorText } from '../core/base/error-text.ts'
import { REMOTE_RELAY_PORT } from '../host/base/host-port.ts'
import {
  DEFAULT_LIMITS,
  type LimitName,
  type Limits,
  limitFlagName,
} from '../tools/rendezvous-server/limits.ts'
import { type Context, collectValues } from './framework/context.ts'
import { CliError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { parsePublicKey } from './operator/allowed-keys.ts'

interface RendezvousOptions extends Limits {
  readonly remotePort?: number
  readonly listen?: readonly string[]
  readonly operator?: readonly string[]
  readonly state: string
  readonly protocol: string
}

const DEFAULT_STATE_DIRECTORY = '/var/lib/muster-rendezvous'

const LIMIT_HELP: Readonly<Record<LimitName, string>> = {
  maxMachines: 'registered machines in total',
  maxMachinesPerAddress: 'registered machines per IP address',
  maxMachinesPerCluster: 'machines per cluster, for discovery',
  maxConnections: 'relayed connections in total',
  maxConnectionsPerSite: 'relayed connections per site (IP address)',
  maxConnectionsPerKey: 'connections of one operator key to one server',
  maxConnectionRate: 'new remote access connections per second',
  maxRelayRate: 'new connections between machines per second and IP address',
  maxMbits: 'relayed Mbit/s in total',
  maxMbitsPerSite: 'relayed Mbit/s per site (IP address)',
}

const wholeNumberParser =
  (min: number, max: number) =>
  (text: string): number => {
    if (/^\d+$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text)
    throw new InvalidArgumentError(`The value must be a whole number from ${min} to ${max}.`)
  }

const HELP = `
A rendezvous server lets machines with the same token discover each other across networks. Add its address to
\`discovery.rendezvous\` in their configuration. It also lets operators reach sites behind NAT: add its host name to
\`remote.rendezvous\` (docs/rendezvous.md).

The server needs no token, and serves anyone who can reach it. It keeps IP addresses in memory for two days. It cannot
decrypt the traffic that it relays. Pass your public key to --operator, so that strangers cannot crowd out your sites.

Exit codes: 0 stopped by you, 1 failure, 2 usage error.

Examples:
  muster rendezvous
  systemctl enable --now muster-rendezvous          the same, as a service
  muster rendezvous --listen 192.0.2.7:4001 --state ./here`

export function addRendezvous(program: Command, context: Context): void {
  const command = program
    .command('rendezvous')
    .helpGroup(HELP_GROUPS.setup)
    .summary('run a discovery server for machines on different networks')
    .description(
      'Runs a discovery server that lets machines with the same token find each other. Press Ctrl-C to stop it.',
    )
    .option('--listen <address>', 'IP or IP:PORT; can be repeated (default: all, port 4001)', collectValues)
    .option(
      '--state <directory>',
      'the directory for the server’s key, which determines the ID in its address',
      DEFAULT_STATE_DIRECTORY,
    )
    .option('--protocol <name>', 'the name of the DHT protocol', CONFIG_DEFAULTS.discovery.rendezvousProtocol)
    .option(
      '--remote-port <port>',
      `the TCP port for remote access; 0 disables it (default: ${REMOTE_RELAY_PORT})`,
      wholeNumberParser(0, 65_535),
    )
    .option(
      '--operator <key>',
      'reserve capacity for the sites that this public key connects to; can be repeated',
      collectValues,
    )
    .addHelpText('after', HELP)
    .action((options: RendezvousOptions) => runRendezvous(options, context))

  for (const name of Object.keys(LIMIT_HELP) as LimitName[]) {
    command.option(
      `${limitFlagName(name)} <n>`,
      LIMIT_HELP[name],
      wholeNumberParser(1, 1_000_000),
      DEFAULT_LIMITS[name],
    )
  }
}

async function runRendezvous(
  { listen, state, protocol, remotePort, operator = [], ...limits }: RendezvousOptions,
  { io, print, printNote }: Context,
): Promise<void> {
  const stopSignal = io.stopSignal()
  const { startRendezvousServer } = await import('../tools/rendezvous-server/rendezvous-server.ts')
  const server = await startRendezvousServer({
    state,
    listen: listen ?? CONFIG_DEFAULTS.listen,
    protocol,
    limits,
    operators: operator.map(parsePublicKey),
    warn: printNote,
  })

  const port = remotePort ?? REMOTE_RELAY_PORT
  try {
    if (port !== 0) {
      await server.relayRemoteApi(port)
      printNote(`for remote access, add this host with port ${port} to muster.remote.rendezvous`)
    }
  } catch (error) {
    const message = `cannot listen for remote access: ${errorText(error)}`
    const hint = 'choose another port with --remote-port, or disable remote access with --remote-port 0'
    if (remotePort !== undefined) {
      await server.stop()
      throw new CliError('MUSTER_E_REFUSED', message, hint)
    }
    // Only warn if the default remote access port is unavailable. The user did not pass --remote-port, and may need
    // this rendezvous server only for peer discovery.
    printNote(`warning: ${message}; ${hint}`)
  }

  printNote(
    'add one of these addresses to muster.discovery.rendezvous; behind NAT, replace the IP address with the public address:',
  )
  print(server.addresses().map(String).join('\n'))

  if (!stopSignal.aborted) {
    await new Promise((resolve) => stopSignal.addEventListener('abort', resolve, { once: true }))
  }
  await server.stop()
}
