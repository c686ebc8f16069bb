/** Empties each kind of file that a power cut can truncate. Random power cuts hit these cases only by chance. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { DistributionNode } from './distribution-node.ts'
import { createMachines, type K3sMachines } from './machines.ts'

let machines: K3sMachines
let a: DistributionNode
let clusterId: string | null

beforeAll(async () => {
  machines = await createMachines('k3s-torn', 1)
  a = new DistributionNode(machines.at(1))
  a.start().apply('initialise')
  await a.untilHealthy()
  clusterId = a.facts?.clusterId ?? null
})
afterAll(() => machines?.lab.destroy())

it.each([
  ['its kubeconfigs and its etcd name file', 'server/cred/*.kubeconfig server/db/etcd/name'],
  [
    'its k3s binary and all of its key and certificate files',
    'data/current/bin/k3s server/tls server/cred agent/*.key agent/*.crt',
  ],
])(
  'a k3s server becomes ready again with the same CA after %s were truncated to zero bytes',
  async (_, files) => {
    a.apply('stop', { clusterId })
    await a.until('it has ended', ({ running }) => !running)
    // Remove muster's marker too, because verified files are synced and a power cut cannot truncate them.
    const truncateScript = `cd /var/lib/rancher/k3s && rm -f data/current/.muster-checked && find ${files} -type f -print -exec truncate -s 0 {} +`
    expect((await a.machine.host.exec(['sh', '-c', truncateScript])).stdout).toContain('admin.kubeconfig')
    a.apply('run', { clusterId })
    await a.untilReady()
    expect(a.facts?.clusterId).toBe(clusterId)
    expect(a.events).toContain('datastore.repaired')
  },
)
