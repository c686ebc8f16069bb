/**
 * A hung k3s in a cluster of three servers and an agent. The fake runs no controllers and renews no Leases, so the test
 * creates the objects. Each test builds on the last. `test/pods/hung-k3s.test.ts` measures the effect on requests.
 */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { installK3s } from '../../lab/k3s/install.ts'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { signal } from '../../lab/machines/lab-machine.ts'
import { defined } from '../defined.ts'
import { type Cluster, logged, startAll, statusOf } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf, serversOf } from './clusters.ts'
import { FIRST_VERSION, TIMEOUT_MS } from './machines.ts'
import { describeNeeds } from './tested-program.ts'

const PODS = '/api/v1/namespaces/default/pods'
const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices'
const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases'
const SOON = { timeout: TIMEOUT_MS, interval: 1_000 }

describeNeeds(['fake'], 'if k3s hangs,', () => {
  let cluster: Cluster
  let leader: LabHost
  let healthy: LabHost
  let agent: LabHost

  const call = async (method: string, path: string, body?: object) => {
    const { status, text } = await callAs(healthy, ADMINS.k3s, method, path, body)
    expect(status, text).toBeLessThan(300)
    return JSON.parse(text)
  }

  /** Creates a Service's pods, which are named after the Service and their position in `hosts`. */
  async function createApp(app: string, hosts: readonly LabHost[], status: object = {}): Promise<void> {
    const endpoints = []
    for (const [index, { name: nodeName }] of hosts.entries()) {
      const { metadata } = await call('POST', PODS, {
        metadata: {
          name: `${app}-${index}`,
          labels: { 'app.kubernetes.io/name': app },
          ownerReferences: [{ kind: 'ReplicaSet', name: app, uid: 'u', controller: true }],
        },
        spec: { nodeName },
        status: { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }], ...status },
      })
      endpoints.push({
        nodeName,
        targetRef: { uid: metadata.uid },
        conditions: { ready: true, serving: true },
      })
    }

    const labels = {
      'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io',
      'kubernetes.io/service-name': app,
    }
    await call('POST', SLICES, { metadata: { name: app, labels }, endpoints })
  }

  const isReady = async (pod: string): Promise<boolean> =>
    (await call('GET', `${PODS}/${pod}`)).status.conditions[0].status === 'True'
  const nodeText = async ({ name }: LabHost): Promise<string> =>
    JSON.stringify(await call('GET', `/api/v1/nodes/${name}`))

  async function signalK3s(host: LabHost, name: 'SIGSTOP' | 'SIGCONT'): Promise<void> {
    for (const pid of await machineOf(cluster, host).pids()) signal(pid, name)
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-hung', hosts: 4 })
    // At its usual speed, the fake marks a Node as not ready after 5 s, which is before muster notices a hang.
    await installK3s(join(cluster.lab.directory, 'shared/k3s'), { version: FIRST_VERSION, timeScale: 1 })
    const { hosts } = cluster.lab
    await startAll(hosts)
    const servers = (await serversOf(cluster, hosts)).map(({ host }) => host)
    await expectOneCluster(cluster, hosts, 3)
    const statuses = await Promise.all(hosts.map(statusOf))
    leader = cluster.host(statuses.findIndex(({ self, cluster }) => self.id === cluster.leader) + 1)
    healthy = defined(servers.find((host) => host !== leader))
    agent = defined(hosts.find((host) => !servers.includes(host)))

    for (const { name } of hosts) await call('POST', LEASES, { metadata: { name }, spec: {} })
    await createApp('traefik', [leader, healthy])
    await createApp('shop', [leader, healthy])
    await createApp('ledger', [leader])
    await createApp('exited', [leader], {
      containerStatuses: [{ containerID: `containerd://${'e'.repeat(64)}` }],
    })
  })
  afterAll(() => cluster?.lab.destroy())

  it('muster keeps the Node ready, and withdraws only the Ingress controller and the pods that have exited', async () => {
    await signalK3s(leader, 'SIGSTOP')
    await expect
      .poll(async () => (await call('GET', `${SLICES}/traefik`)).endpoints, SOON)
      .toMatchObject([{ conditions: { ready: false } }, { conditions: { ready: true } }])
    await expect.poll(() => logged(leader, 'node.heartbeat-sent').length, SOON).toBeGreaterThan(1)

    const pods = ['traefik-0', 'exited-0', 'shop-0', 'ledger-0']
    expect(await Promise.all(pods.map(isReady))).toEqual([false, false, true, true])
    expect(await nodeText(leader)).toContain('muster.dev/lost')
  })

  it('the withdrawn Ingress controller returns once no other one is left', async () => {
    await call('PATCH', `${SLICES}/traefik`, {
      endpoints: (await call('GET', `${SLICES}/traefik`)).endpoints.slice(0, 1),
    })
    await expect.poll(() => isReady('traefik-0'), SOON).toBe(true)
  })

  it('replicas on the hung machine leave their Service once another machine fails, but a last pod stays', async () => {
    await cluster.lab.powerOff(agent)
    await expect.poll(() => isReady('shop-0'), SOON).toBe(false)
    expect(await Promise.all(['shop-1', 'ledger-0'].map(isReady))).toEqual([true, true])
    // The fake's etcd is a separate process, and still works.
    expect(logged(leader, 'datastore.ending')).toEqual([])
  })

  it('the taint is removed when the kubelet renews its Lease', async () => {
    await signalK3s(leader, 'SIGCONT')
    const nodeAfterRenewal = async (): Promise<string> => {
      await call('PATCH', `${LEASES}/${leader.name}`, { spec: { renewTime: new Date().toISOString() } })
      return await nodeText(leader)
    }
    await expect.poll(nodeAfterRenewal, SOON).not.toContain('muster.dev/lost')
  })

  it('an agent keeps its Node ready too, and restarts its frozen k3s once another machine fails', async () => {
    await cluster.lab.powerOn(agent)
    await agent.startDaemon()
    await expectOneCluster(cluster, cluster.lab.hosts, 3)
    await call('PATCH', `${LEASES}/${agent.name}`, { spec: { holderIdentity: agent.name } })
    const heartbeats = logged(agent, 'node.heartbeat-sent').length

    await signalK3s(agent, 'SIGSTOP')
    await expect.poll(() => logged(agent, 'node.heartbeat-sent').length, SOON).toBeGreaterThan(heartbeats + 2)
    expect(logged(agent, 'datastore.ending')).toEqual([])

    await cluster.lab.powerOff(leader)
    await expect
      .poll(() => logged(agent, 'datastore.ending'), SOON)
      .toMatchObject([{ why: expect.stringContaining('it hangs without using the CPU') }])
    await expect.poll(async () => (await statusOf(agent)).self.stage, SOON).toBe('ready')
  })
})

describeNeeds(['fake'], 'if muster restarts k3s,', () => {
  let cluster: Cluster

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-restarted', hosts: 2 })
    await installK3s(join(cluster.lab.directory, 'shared/k3s'), { version: FIRST_VERSION, timeScale: 1 })
    await startAll(cluster.lab.hosts)
  })
  afterAll(() => cluster?.lab.destroy())

  it('it sends the Node’s heartbeats meanwhile', async () => {
    const { hosts } = cluster.lab
    const server = defined((await serversOf(cluster, hosts))[0]).host
    const agent = defined(hosts.find((host) => host !== server))
    await callAs(server, ADMINS.k3s, 'POST', LEASES, { metadata: { name: agent.name }, spec: {} })

    const line = 'config add distribution.args --kubelet-arg=max-pods=99 --accept-downtime --yes'
    expect(await server.muster(line.split(' '))).toMatchObject({ exitCode: 0 })
    await expect
      .poll(() => logged(agent, 'datastore.ending'), SOON)
      .toMatchObject([{ why: 'its settings have changed' }])
    await expect.poll(() => logged(agent, 'node.heartbeat-sent').length, SOON).toBeGreaterThan(0)
  })
})
