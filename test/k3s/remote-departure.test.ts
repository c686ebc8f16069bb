/** Removes the holder of the shared address from a laptop that connects through that address. */
import { expect } from 'vitest'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { defined } from '../defined.ts'
import { logged, startAll, statusOf } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { createPod } from './objects.ts'
import { itNeeds } from './tested-program.ts'
import { SOON, succeeds } from './volume-checks.ts'

const ADDRESS = '10.77.9.9'
const KEY = `${DISK_PATH}/key.pem`

itNeeds(
  ['fake'],
  'a remote `node remove` reconnects after the shared address has moved, and removes the machine',
  async ({ onTestFinished }) => {
    const more = { address: ADDRESS, remote: {}, os: { drain_timeout: '8s' } }
    const cluster = await createK3sCluster({ name: 'remote-departure', hosts: 4, expect: 3, more })
    onTestFinished(() => cluster.lab.destroy())
    const members = cluster.lab.hosts.slice(0, 3)
    await startAll(members)
    const servers = await expectOneCluster(cluster, members, 3)

    const env = { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml` }
    const laptop = (line: string) => cluster.host(4).muster(line.split(' '), { env, timeoutMs: TIMEOUT_MS })
    const operator = await succeeds(laptop(`operator new ${KEY}`))
    await succeeds(cluster.host(1).muster(['operator', 'add', operator, '--yes']))

    const holderName = async () => (await statusOf(cluster.host(1))).cluster.address?.holder ?? null
    await expect.poll(holderName, SOON).not.toBeNull()
    const name = await holderName()
    const holder = defined(members.find((host) => host.name === name))
    const other = defined(servers.find(({ host }) => host !== holder))
    await expect
      .poll(async () => (await laptop(`context add shop ${ADDRESS} --key ${KEY} --yes`)).exitCode, SOON)
      .toBe(0)

    // The budget makes the drain outlast one request.
    await other.call('POST', '/apis/policy/v1/namespaces/default/poddisruptionbudgets', {
      metadata: { name: 'protected' },
      spec: { minAvailable: 1, selector: { matchLabels: { app: 'protected' } } },
    })
    await createPod(other, holder.name, 'ReplicaSet', { name: 'slow', labels: { app: 'protected' } })

    const { exitCode, stderr } = await laptop(`--cluster shop node remove ${holder.name} --yes`)
    expect([exitCode, stderr]).toEqual([0, expect.stringContaining('Reconnecting')])
    await expect
      .poll(async () => (await statusOf(other.host)).nodes.map((node) => node.name), SOON)
      .not.toContain(holder.name)
    expect(logged(holder, 'drain.cordoned')).toHaveLength(1)
  },
)
