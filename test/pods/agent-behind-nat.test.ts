/** The agent's router blocks inbound connections, so the API server reaches the kubelet through the mesh. */
import { expect, it } from 'vitest'
import { pauseImage } from '../../lab/k3s/pause.ts'
import { ADMINS } from '../../lab/kubernetes/administrator.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { createSites } from '../../lab/machines/sites.ts'
import { createK3sCluster, PROGRAM, settings } from '../k3s/clusters.ts'
import { itConnectsPods } from '../k3s/pods.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const K3S = testedK3s.binary ?? PROGRAM

describeNeeds(['containerd'], 'pods of a server and of an agent behind NAT', () => {
  let hosts: readonly LabHost[] = []
  itConnectsPods({
    create: async () => {
      const topology = await createSites([
        // The third machine serves the images.
        { nat: null, machines: [1, 3] },
        { nat: 'port-restricted', machines: [2] },
      ])
      const discovery = { peers: [topology.addressOf(1)] }
      const cluster = await createK3sCluster({ name: 'k3s-home', hosts: 2, topology, discovery })
      hosts = cluster.lab.hosts
      return cluster
    },
    start: async (cluster, common) => {
      const upArguments = cluster.upWith('agent', { ...common, more: { role: 'agent' } })
      await cluster.host(1).startDaemon()
      await cluster.host(2).startDaemon({ upArguments })
    },
    settings,
    admin: ADMINS.k3s,
    kubectl: [K3S, 'kubectl'],
    bundles: [],
    pause: (host) => pauseImage(host, K3S),
    webAddress: '10.43.0.80',
    dnsAddress: '10.43.0.10',
  })

  it('run on a k3s cluster in which only the server has `node-external-ip` in its config.yaml', async () => {
    const [server, agent] = hosts
    const configs = await Promise.all(
      [server, agent].map(
        async (host) => (await host?.exec(['cat', '/etc/rancher/k3s/config.yaml']))?.stdout,
      ),
    )
    expect(configs.map((text) => text?.includes('node-external-ip'))).toEqual([true, false])
  })
})
