/** Implements `muster rendezvous`, which runs a rendezvous server. */

import type { Command } from 'commander'
import { DEFAULTS } from '../config/merging/schema.ts'
import { type Context, collectValues } from './framework/context.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'

interface Options {
  readonly listen?: readonly string[]
  readonly state: string
  readonly protocol: string
}

const STATE = '/var/lib/muster-rendezvous'

const HELP = `
A rendezvous server lets machines with the same token discover each other across networks. Add its address to
\`discovery.rendezvous\` in their configuration.

The server needs no token, and serves anyone who can reach it. It keeps IP addresses in memory for two days, without
learning which cluster they belong to. It also relays encrypted messages between machines that cannot connect directly.

Exit codes: 0 stopped by you, 1 failure, 2 usage error.

Examples:
  muster rendezvous
  systemctl enable --now muster-rendezvous          the same, as a service
  muster rendezvous --listen 192.0.2.7:4001 --state ./here`

export function addRendezvous(program: Command, context: Context): void {
  program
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
      STATE,
    )
    .option('--protocol <name>', 'the name of the DHT protocol', DEFAULTS.discovery.rendezvousProtocol)
    .addHelpText('after', HELP)
    .action((options: Options) => rendezvous(options, context))
}

async function rendezvous(
  { listen, state, protocol }: Options,
  { io, print, printNote }: Context,
): Promise<void> {
  const leaving = io.leaving()
  const { startRendezvousServer } = await import('../tools/rendezvous-server/rendezvous-server.ts')
  const point = await startRendezvousServer({ state, listen: listen ?? DEFAULTS.listen, protocol })
  printNote(
    'add one of these addresses to muster.discovery.rendezvous; behind NAT, replace the IP address with the public address:',
  )
  print(point.addresses().map(String).join('\n'))
  if (!leaving.aborted)
    await new Promise((resolve) => leaving.addEventListener('abort', resolve, { once: true }))
  await point.stop()
}
