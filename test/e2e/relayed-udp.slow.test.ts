/** Both relayed machines are behind symmetric NATs. */
import { afterAll, beforeAll, describe, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { createSites, type LabSites } from '../../lab/machines/sites.ts'
import { nodeOf, pathBetween } from '../../lab/machines/view.ts'
import { type Cluster, createCluster, startAll, statusOf, untilSeen, untilView } from './cluster.ts'

const [RELAY, ONE, OTHER] = [1, 2, 3] as const
/**
 * The relay gets this address while its daemon runs, as with keepalived. It is the only address that the others
 * know.
 */
const LATE_ADDRESS = '44.0.0.50'

/** The ping payload that fills a mesh packet. */
const FULL_PING_BYTES = 1_420 - 28

/** A firewall that allows only the ports in docs/network.md, and replies. */
const STRICT = `table inet strict {
  chain in { type filter hook input priority 0; policy drop; ct state established,related accept; iif lo accept;
    iifname muster0 accept; tcp dport 7946 accept; udp dport { 7946, 51871 } accept; }
  chain out { type filter hook output priority 0; policy drop; ct state established,related accept; oif lo accept;
    oifname muster0 accept; tcp dport 7946 accept; udp dport { 7946, 51871 } accept; }
}`

describe('a member that relays mesh traffic for other machines', () => {
  let sites: LabSites
  let cluster: Cluster
  beforeAll(async () => {
    sites = await createSites([
      { nat: null, machines: [RELAY] },
      { nat: 'symmetric', machines: [ONE] },
      { nat: 'symmetric', machines: [OTHER] },
    ])
    const discovery = { peers: [LATE_ADDRESS] }
    cluster = await createCluster({ name: 'relayed-udp', hosts: 3, topology: sites, discovery })
  })
  afterAll(() => cluster?.lab.destroy())

  const run = async (host: LabHost, argv: readonly string[], input = ''): Promise<string> =>
    (await succeeded(host.exec(argv, { input }))).stdout
  const untilRelayed = () =>
    untilView(cluster.lab.hosts, 'the two are relayed by UDP', (view) =>
      [
        [ONE, OTHER],
        [OTHER, ONE],
      ].every(([from = 0, to = 0]) => pathBetween(view, from, to)?.relay?.udp === true),
    )
  /** Waits until several consecutive full-size pings succeed. */
  const untilFull = async (from: LabHost, to: LabHost): Promise<void> => {
    const address = nodeOf(await statusOf(from), (await statusOf(to)).self.id)?.address ?? ''
    const ping = ['ping', '-c', '5', '-i', '0.2', '-W', '5', '-s', String(FULL_PING_BYTES), address]
    await untilSeen(cluster.lab.hosts, 'full packets pass', async () =>
      (await from.exec(ping)).stdout.includes(' 0% packet loss'),
    )
  }

  it('relays UDP on an IP address that was added after its daemon started', async () => {
    const relay = cluster.host(RELAY)
    await relay.startDaemon()
    await run(relay, ['ip', 'address', 'add', `${LATE_ADDRESS}/24`, 'dev', 'eth0'])
    await startAll([cluster.host(ONE), cluster.host(OTHER)])
    await untilRelayed()
    await untilFull(cluster.host(ONE), cluster.host(OTHER))
  })

  it('forwards packets of the mesh’s maximum size even if the underlying link has an MTU of only 1400', async () => {
    await sites.setMtu(OTHER, 1_400)
    await untilFull(cluster.host(ONE), cluster.host(OTHER))
    await untilFull(cluster.host(OTHER), cluster.host(ONE))
    await untilRelayed()
  })

  it('still relays if every machine’s firewall allows only the ports that the manual lists', async () => {
    const { hosts } = cluster.lab
    for (const host of hosts) {
      await host.stop()
      await run(host, ['nft', '-f', '-'], STRICT)
    }
    await startAll(hosts)
    await untilRelayed()
    await untilFull(cluster.host(ONE), cluster.host(OTHER))
  })
})
