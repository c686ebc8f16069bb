import type { Command } from 'commander'
import { DEFAULTS } from '../config/merging/schema.ts'
import { type Context, collectValues } from './framework/context.ts'

interface Options {
  readonly listen?: readonly string[]
  readonly state: string
  readonly protocol: string
}

const STATE = '/var/lib/muster-rendezvous'

const HELP = `
Machines with the same token and no common LAN find each other here, if \`discovery.rendezvous\` in their configuration has
its address. It needs no token, and serves everybody who reaches it. It keeps IP addresses in memory for two days, and does
not learn which cluster they belong to. It also relays messages of machines that cannot reach each other, and cannot read them.

Exit codes: 0 you ended it, 1 it failed, 2 wrong usage.

Examples:
  muster rendezvous
  systemctl enable --now muster-rendezvous          the same, as a service
  muster rendezvous --listen 192.0.2.7:4001 --state ./here`

export function addRendezvous(program: Command, context: Context): void {
  program
    .command('rendezvous')
    .summary('help machines without a common LAN find each other')
    .description('Runs a server through which machines with the same token find each other, until Ctrl-C.')
    .option('--listen <address>', 'IP or IP:PORT; can be repeated (default: all, port 4001)', collectValues)
    .option('--state <directory>', 'where its key is stored, which is part of its address', STATE)
    .option('--protocol <name>', 'protocol of the DHT', DEFAULTS.discovery.rendezvousProtocol)
    .addHelpText('after', HELP)
    .action((options: Options) => rendezvous(options, context))
}

async function rendezvous(
  { listen, state, protocol }: Options,
  { io, print, remark }: Context,
): Promise<void> {
  const leaving = io.leaving()
  const { startRendezvousServer } = await import('../tools/rendezvous-server/rendezvous-server.ts')
  const point = await startRendezvousServer({ state, listen: listen ?? DEFAULTS.listen, protocol })
  remark(
    'write one of these under muster.discovery.rendezvous; behind a router, replace the IP address with the public one:',
  )
  print(point.addresses().map(String).join('\n'))
  if (!leaving.aborted)
    await new Promise((resolve) => leaving.addEventListener('abort', resolve, { once: true }))
  await point.stop()
}
