/** Each test takes one more machine out of the same cluster of three servers and an agent. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { type LabHost, succeeded } from '../../lab/machines/host.ts'
import { connectToDaemon } from '../../src/host/api/client.ts'
import { defined } from '../defined.ts'
import { type Cluster, logged, startAll, statusOf, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'
import { type K3sMachine, TIMEOUT_MS } from './machines.ts'
import { createPod } from './objects.ts'
import { describeNeeds } from './tested-program.ts'

const PODS = '/api/v1/namespaces/default/pods'
const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices'
const BUDGETS = '/apis/policy/v1/namespaces/default/poddisruptionbudgets'
const POLL = { timeout: TIMEOUT_MS, interval: 500 }
const BUDGET_REFUSAL = "Cannot evict pod as it would violate the pod's disruption budget"

describeNeeds(['fake'], 'in a cluster with a shared address,', () => {
  let cluster: Cluster
  let members: LabHost[]
  let servers: readonly K3sMachine[]

  beforeAll(async () => {
    const more = { address: '10.77.9.9', os: { drain_timeout: '8s' } }
    cluster = await createK3sCluster({ name: 'k3s-departures', hosts: 4, more })
    members = [...cluster.lab.hosts]
    await startAll(members)
    servers = await expectOneCluster(cluster, members, 3)
    const spec = { minAvailable: 1, selector: { matchLabels: { app: 'protected' } } }
    await api().call('POST', BUDGETS, { metadata: { name: 'protected' }, spec })
  })
  afterAll(() => cluster?.lab.destroy())

  const api = (): K3sMachine => defined(servers[0])
  const agent = (): LabHost => defined(members.find((host) => servers.every((each) => each.host !== host)))
  const read = async (path: string) => JSON.parse((await api().call('GET', path)).text)
  const exists = async (pod: string) => (await api().call('GET', `${PODS}/${pod}`)).status === 200
  const isCordoned = async ({ name }: LabHost) =>
    (await read(`/api/v1/nodes/${name}`)).spec?.unschedulable === true
  const onServer = (...args: string[]) => api().host.muster([...args, '--yes'], { timeoutMs: TIMEOUT_MS })
  const timeOf = (host: LabHost, event: string): string => defined(logged(host, event).at(-1)).at

  /** Returns the holder of the shared address, and makes `api` use another server. */
  async function addressHolder(): Promise<LabHost> {
    const holderName = async () => (await statusOf(api().host)).cluster.address?.holder ?? null
    await expect.poll(holderName, POLL).not.toBeNull()
    const name = await holderName()
    const holder = defined(members.find((host) => host.name === name))
    servers = servers.filter(({ host }) => host !== holder)
    return holder
  }

  async function untilRemoved(host: LabHost): Promise<void> {
    members = members.filter((each) => each !== host)
    await untilSeen(members, `${host.name} is removed`, async () => {
      const { nodes, act } = await statusOf(api().host)
      return act === null && nodes.every(({ name }) => name !== host.name)
    })
  }

  it('a removal that the cluster will refuse drains nothing', async () => {
    const unsigned = await agent().muster(['node', 'remove', agent().name, '--yes'])
    expect(unsigned.stderr).toContain('the command is unsigned')
    const demotion = await onServer('node', 'demote', agent().name)
    expect(demotion.stderr).toContain('the node is not a server')
    expect(logged(agent(), 'departure.begun')).toEqual([])
  })

  it('a machine returns to service if its removal is interrupted during the drain', async () => {
    await createPod(api(), agent().name, 'ReplicaSet', { name: 'stuck', labels: { app: 'protected' } })
    const by = { who: 'test', why: null, operator: null, drain: 'poll' } as const
    const answer = await connectToDaemon(api().host.access.socket()).order(
      { verb: 'remove', node: agent().name },
      by,
    )
    expect(answer).toMatchObject({ ok: false, later: true, draining: true })
    await expect.poll(() => isCordoned(agent()), POLL).toBe(true)

    await expect.poll(() => isCordoned(agent()), POLL).toBe(false)
    expect(await exists('stuck')).toBe(true)
    expect((await statusOf(agent())).self.stage).toBe('ready')
  })

  it('a removal names the pod that blocks its drain, and removes the machine after the time limit', async () => {
    const leaving = agent()
    await createPod(api(), leaving.name, 'StatefulSet', { name: 'movable' })
    const { stdout, stderr } = await succeeded(onServer('node', 'remove', leaving.name))
    // On a busy host, the other pod can still be terminating when the progress is last printed.
    expect(stderr.replaceAll('default/movable, ', '')).toContain(
      `the drain of ${leaving.name} waits for default/stuck to leave: ${BUDGET_REFUSAL}`,
    )
    expect(stdout).toContain(
      `${leaving.name} was not fully drained: default/stuck could not be evicted within 8 s: ${BUDGET_REFUSAL}`,
    )
    expect(await exists('movable')).toBe(false)
    await untilRemoved(leaving)
  })

  it('a demoted server hands over the address, is drained, and then returns to service as an agent', async () => {
    const holder = await addressHolder()
    await createPod(api(), holder.name, 'StatefulSet', { name: 'on-holder' })
    const { stdout } = await succeeded(onServer('node', 'demote', holder.name))
    expect(stdout).not.toContain('drained')
    expect(await exists('on-holder')).toBe(false)

    await expectOneCluster(cluster, members, 2)
    expect(timeOf(holder, 'address.dropped') < timeOf(holder, 'drain.cordoned')).toBe(true)
    await expect.poll(() => logged(holder, 'departure.ended').length, POLL).toBe(1)
    expect(await isCordoned(holder)).toBe(false)
  })

  it('`muster reset` drains the machine first', async () => {
    const leaving = agent()
    await createPod(api(), leaving.name, 'StatefulSet', { name: 'on-reset' })
    await succeeded(leaving.muster(['reset', '--yes'], { timeoutMs: TIMEOUT_MS }))
    expect(await exists('on-reset')).toBe(false)
    await untilRemoved(leaving)
  })

  it('with --skip-drain, the address is still handed over, and the pods leave their Services at once', async () => {
    const holder = await addressHolder()
    await createPod(api(), holder.name, 'StatefulSet', { name: 'database' })
    await createPod(api(), holder.name, 'ReplicaSet', { name: 'web' })
    const labels = { 'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io' }
    const endpoints = [holder, api().host].map(({ name }) => ({
      nodeName: name,
      conditions: { ready: true },
    }))
    await api().call('POST', SLICES, { metadata: { name: 'web', labels }, endpoints })

    await succeeded(onServer('node', 'remove', holder.name, '--skip-drain'))
    expect((await statusOf(api().host)).cluster.address?.holder).toBe(api().host.name)
    await untilRemoved(holder)
    expect(logged(holder, 'drain.cordoned')).toEqual([])
    expect((await read(`${SLICES}/web`)).endpoints).toMatchObject([
      { conditions: { ready: false } },
      { conditions: { ready: true } },
    ])
    expect((await read(`${PODS}/database`)).status.conditions).toMatchObject([{ status: 'False' }])
    expect(await exists('web')).toBe(false)
    expect((await statusOf(holder)).cluster.address?.holder).not.toBe(holder.name)
  })
})
