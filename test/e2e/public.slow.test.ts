/** Only the first machine's address is in `discovery.peers`. The other two machines discover each other through it. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { commonLeader } from '../../lab/machines/view.ts'
import { type Cluster, createCluster, statusOf, untilReady, untilView } from './cluster.ts'

/** Uses a public range, because libp2p treats documentation ranges as private. No traffic leaves the lab. */
const publicAddress = ({ index }: LabHost): string => `44.0.0.${index}`

let cluster: Cluster

beforeAll(async () => {
  cluster = await createCluster({ name: 'public', hosts: 3, expect: 3 })
  const { hosts } = cluster.lab
  for (const host of hosts) {
    const script = `ip addr flush dev eth0; ip addr add ${publicAddress(host)}/24 dev eth0`
    const { exitCode, stderr } = await host.exec(['sh', '-ec', script])
    expect(exitCode, stderr).toBe(0)
  }
  const discovery = { mdns: false, peers: [publicAddress(cluster.host(1))] }
  const upArguments = cluster.upWith('public', { discovery })
  await Promise.all(hosts.map((host) => host.startDaemon({ upArguments })))
  await untilReady(hosts)
})
afterAll(() => cluster?.lab.destroy())

it('two machines with public IP addresses still agree on a leader if the third machine, through which they discovered each other, loses power', async () => {
  const configuredPeer = cluster.host(1)
  const { name } = (await statusOf(configuredPeer)).self
  await cluster.lab.powerOff(configuredPeer)
  await untilView(
    [2, 3].map(cluster.host),
    'a leader sees it as unreachable',
    (view) =>
      view.size === 2 &&
      commonLeader(view) !== null &&
      [...view.values()].every(({ nodes }) => nodes.some((node) => node.name === name && !node.alive)),
  )
})
