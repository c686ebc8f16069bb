/** An agent's drain asks the server about its pods. test/pods/slow-app.test.ts covers servers, with real controllers. */
import { expect, onTestFinished } from 'vitest'
import { succeeded } from '../../lab/machines/host.ts'
import { defined } from '../defined.ts'
import { startAll, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { createPod } from './objects.ts'
import { itNeeds } from './tested-program.ts'

const PODS = '/api/v1/namespaces/default/pods'
const WAITING = 'the drain waits up to 5 min for another ready replica of default/owner'

itNeeds(
  ['fake'],
  'an agent evicts the last ready replica of an app only once another one is ready',
  async () => {
    const cluster = await createK3sCluster({ name: 'k3s-last-replica', hosts: 2 })
    onTestFinished(() => cluster.lab.destroy())
    const { hosts } = cluster.lab
    await startAll(hosts)
    const server = defined((await serversOf(cluster, hosts))[0])
    const agent = defined(hosts.find((host) => host !== server.host))
    // `createPod` gives its pods the owner `owner`.
    const app = {
      apiVersion: 'apps/v1',
      kind: 'Deployment',
      metadata: { name: 'owner' },
      spec: { replicas: 2 },
    }
    expect(await server.call('POST', '/apis/apps/v1/namespaces/default/deployments', app)).toMatchObject({
      status: 201,
    })
    await createPod(server, agent.name, 'ReplicaSet', { name: 'first' })

    await succeeded(server.host.muster(['run', '--all', '--drain', '--accept-downtime', '--', 'true']))
    await untilSeen(
      hosts,
      'the server shows why the drain waits',
      async () =>
        (await server.host.status())?.rollout?.nodes.some(({ detail }) => detail === WAITING) === true,
    )
    expect((await server.call('GET', `${PODS}/first`)).status).toBe(200)
    await createPod(server, server.host.name, 'ReplicaSet', { name: 'second' })
    await untilSeen(
      hosts,
      'the rollout is done',
      async () => (await agent.status())?.rollout?.state === 'done',
    )
    expect((await server.call('GET', `${PODS}/first`)).status).toBe(404)
  },
)
