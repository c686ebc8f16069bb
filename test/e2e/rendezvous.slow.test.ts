/**
 * Machines discover each other through muster's rendezvous server or through a go-libp2p DHT server. To test the DHT
 * server, set MUSTER_GO_DHT to the binary built from the go-dht folder.
 */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import type { Lab } from '../../lab/machines/lab.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { createSites } from '../../lab/machines/sites.ts'
import { pathBetween } from '../../lab/machines/view.ts'
import { leaveOut } from '../left-out.ts'
import {
  type Cluster,
  cachedProgram,
  createCluster,
  genesisOf,
  untilReady,
  untilSeen,
  untilView,
} from './cluster.ts'

const run = (host: LabHost, script: string) => succeeded(host.exec(['sh', '-ec', script]))

/** Puts each machine in its own LAN, and connects the LANs through `router`, which does not forward multicast. */
async function routed(lab: Lab, router: LabHost, machines: readonly LabHost[]): Promise<void> {
  const lanOf = ({ index }: LabHost): string => `10.${100 + index}.0`
  await run(
    router,
    [
      'echo 1 > /proc/sys/net/ipv4/ip_forward',
      'echo 0 > /proc/sys/net/ipv4/conf/all/send_redirects',
      'echo 0 > /proc/sys/net/ipv4/conf/eth0/send_redirects',
      ...machines.map((host) => `ip addr add ${lanOf(host)}.1/24 dev eth0`),
    ].join('\n'),
  )
  for (const host of machines) {
    const lan = lanOf(host)
    await run(
      host,
      `ip addr flush dev eth0\nip addr add ${lan}.2/24 dev eth0\nip route add default via ${lan}.1`,
    )
  }
  await lab.cut(...machines.map((host) => [host]))
}

/** Starts a discovery server on the host, and returns the address that the server prints at start-up. */
async function startDiscoveryServer(host: LabHost, argv: readonly string[]): Promise<string> {
  const file = `${DISK_PATH}/addresses`
  const started = host.spawn(['sh', '-c', `exec "$@" > ${file}`, 'sh', ...argv])
  expect(started.pid).toBeDefined()
  const outside = join(host.access.stateDirectory, '../addresses')
  const lines = await untilSeen([], 'an address of the rendezvous', () => {
    const text = existsSync(outside) ? readFileSync(outside, 'utf8') : ''
    return text.endsWith('\n') ? text.trim().split('\n') : null
  })
  return lines.find((line) => line.includes(host.address)) ?? lines[0] ?? ''
}

const rendezvousServer = async (): Promise<readonly string[]> => [
  ...(await cachedProgram()).argv,
  'rendezvous',
  '--state',
  `${DISK_PATH}/rendezvous`,
]
const otherDht = process.env.MUSTER_GO_DHT
if (otherDht === undefined) leaveOut('three machines meet at another program’s DHT', 'MUSTER_GO_DHT')
const DISCOVERY_SERVERS: Readonly<Record<string, () => Promise<readonly string[]>>> = {
  'muster’s rendezvous': rendezvousServer,
  ...(otherDht === undefined
    ? {}
    : { 'another program’s DHT': () => Promise.resolve([otherDht, '/ip4/0.0.0.0/tcp/4001']) }),
}

describe.each(Object.entries(DISCOVERY_SERVERS))(
  'three machines on separate LANs that know the address of %s',
  (_name, argv) => {
    let cluster: Cluster
    let machines: readonly LabHost[]
    let upArguments: readonly string[]

    beforeAll(async () => {
      cluster = await createCluster({ name: 'afar', hosts: 4, expect: 3 })
      const [router, ...others] = cluster.lab.hosts
      if (router === undefined) throw new Error('the lab has no host')
      machines = others
      await routed(cluster.lab, router, machines)
      const address = await startDiscoveryServer(router, await argv())
      upArguments = cluster.upWith('afar', { discovery: { mdns: true, rendezvous: [address] } })
    })
    afterAll(() => cluster?.lab.destroy())

    it('form one cluster', async () => {
      await Promise.all(machines.map((host) => host.startDaemon({ upArguments })))
      genesisOf(await untilReady(machines))
    })
  },
)

it('three sites behind NAT form one cluster through a rendezvous', async ({ onTestFinished }) => {
  const [POINT, ONE, OTHER, SYMMETRIC] = [1, 2, 3, 4] as const
  const sites = await createSites([
    { nat: null, machines: [POINT] },
    { nat: 'port-restricted', machines: [ONE] },
    { nat: 'port-restricted', machines: [OTHER] },
    { nat: 'symmetric', machines: [SYMMETRIC] },
  ])
  const cluster = await createCluster({ name: 'homes', hosts: 4, expect: 3, topology: sites })
  onTestFinished(() => cluster.lab.destroy())
  const homes = [ONE, OTHER, SYMMETRIC].map(cluster.host)
  const address = await startDiscoveryServer(cluster.host(POINT), await rendezvousServer())
  const upArguments = cluster.upWith('homes', { discovery: { mdns: true, rendezvous: [address] } })
  await Promise.all(homes.map((host) => host.startDaemon({ upArguments })))
  genesisOf(await untilReady(homes))
  await untilView(
    homes,
    'a direct path where the routers allow it, and the rendezvous elsewhere',
    (view) =>
      pathBetween(view, ONE, OTHER)?.path === 'direct' &&
      pathBetween(view, ONE, SYMMETRIC)?.relay?.via === 'a rendezvous' &&
      pathBetween(view, ONE, SYMMETRIC)?.relay?.udp === true,
  )
  expect((await cluster.host(ONE).muster(['status'])).stdout).toMatch(/via a rendezvous, \d+ ms/)
})

it('two sites whose NATs rewrite source ports get a direct mesh connection with the help of a rendezvous', async ({
  onTestFinished,
}) => {
  const [POINT, ONE, OTHER] = [1, 2, 3] as const
  const sites = await createSites([
    { nat: null, machines: [POINT] },
    { nat: 'port-changing', machines: [ONE] },
    { nat: 'port-changing', machines: [OTHER] },
  ])
  const cluster = await createCluster({ name: 'ports', hosts: 3, expect: 2, topology: sites })
  onTestFinished(() => cluster.lab.destroy())
  const homes = [ONE, OTHER].map(cluster.host)
  const address = await startDiscoveryServer(cluster.host(POINT), await rendezvousServer())
  const upArguments = cluster.upWith('ports', { discovery: { mdns: true, rendezvous: [address] } })
  await Promise.all(homes.map((host) => host.startDaemon({ upArguments })))
  await untilReady(homes)
  await untilView(
    homes,
    'a direct path from both ends',
    (view) =>
      pathBetween(view, ONE, OTHER)?.path === 'direct' && pathBetween(view, OTHER, ONE)?.path === 'direct',
  )
})
