import { afterAll, beforeAll, expect } from 'vitest'
import * as z from 'zod'
import { until } from '../../lab/machines/until.ts'
import { CORDONED_ANNOTATION } from '../../src/host/distribution/kubernetes/nodes/drain.ts'
import { DistributionNode } from './distribution-node.ts'
import { createMachines, type K3sMachines, TIMEOUT_MS } from './machines.ts'
import { createPod } from './objects.ts'
import { describeNeeds, itNeeds, testedK3s } from './tested-program.ts'

const Node = z.object({
  metadata: z.object({ annotations: z.record(z.string(), z.string()).default({}) }),
  spec: z.object({ unschedulable: z.boolean().default(false) }).default({ unschedulable: false }),
})
const Pods = z.object({
  items: z.array(
    z.object({ metadata: z.object({ name: z.string() }), status: z.object({ phase: z.string() }) }),
  ),
})

describeNeeds(['node'], 'a machine that drains its own Kubernetes Node', () => {
  let machines: K3sMachines
  let server: DistributionNode
  let agent: DistributionNode

  beforeAll(async () => {
    machines = await createMachines('k3s-drain', 2)
    server = new DistributionNode(machines.at(1)).start()
    agent = new DistributionNode(machines.at(2)).start()
    server.apply('initialise')
    const { clusterId } = await server.untilHealthy()
    server.apply('run', { clusterId })
    await server.untilReady()
    agent.apply('run', {
      role: 'agent',
      clusterId,
      secret: null,
      members: [server.self],
      servers: [server.self],
    })
    await agent.untilReady()
    // A server that sees no other Node skips eviction.
    await server.until('it has seen the agent', ({ nodes }) => nodes.length === 2)
  })
  afterAll(async () => {
    await Promise.all([server?.stop(), agent?.stop()])
    await machines?.lab.destroy()
  })

  const call = (method: string, path: string, body?: object) => server.machine.call(method, path, body)
  const node = async (name: string) => {
    const found = Node.parse(JSON.parse((await call('GET', `/api/v1/nodes/${name}`)).text))
    return {
      isCordoned: found.spec.unschedulable,
      isMarked: CORDONED_ANNOTATION in found.metadata.annotations,
    }
  }
  /** Lists the running pods. A real kubelet deletes an evicted pod shortly after its containers have stopped. */
  const pods = async () =>
    Pods.parse(JSON.parse((await call('GET', '/api/v1/namespaces/default/pods')).text))
      .items.filter(({ status }) => status.phase === 'Running')
      .map(({ metadata }) => metadata.name)
      .sort()
  const make = (name: string, on: string, controller: string | null, more: object = {}) =>
    createPod(server.machine, on, controller, { name, labels: { app: 'shop' }, ...more })
  const remove = async (...names: string[]) => {
    for (const name of names)
      await call('DELETE', `/api/v1/namespaces/default/pods/${name}?gracePeriodSeconds=0`)
  }

  /** Uncordons the Node. It retries because the kubelet often updates the Node at the same time. */
  const uncordon = (each: DistributionNode) =>
    each.machine.until(
      'the uncordon succeeds',
      async () => (await each.changeWorkload('uncordon')).fault === null,
    )

  itNeeds([], 'cordons the Node and evicts all but DaemonSet, static and unmanaged pods', async () => {
    for (const each of [server, agent]) {
      const { self } = each
      await make('web', self.name, 'ReplicaSet')
      await make('log', self.name, 'DaemonSet')
      await make('alone', self.name, null)
      // A real kubelet deletes a mirror pod that has no manifest on its disk.
      const mirrors = testedK3s.has.includes('fake') ? ['static'] : []
      for (const name of mirrors)
        await make(name, self.name, 'Node', { annotations: { 'kubernetes.io/config.mirror': 'x' } })
      const other = self.name === server.self.name ? agent : server
      await make('elsewhere', other.self.name, 'ReplicaSet')
      expect(await each.changeWorkload('drain')).toEqual({
        change: 'drain',
        mustUncordon: true,
        fault: null,
      })
      expect(await node(self.name)).toEqual({ isCordoned: true, isMarked: true })
      expect(await pods()).toEqual(['alone', 'elsewhere', 'log', ...mirrors])
      // A daemon that was killed during a drain repeats the drain.
      expect(await each.changeWorkload('drain')).toMatchObject({ mustUncordon: true, fault: null })
      await uncordon(each)
      expect(await node(self.name)).toEqual({ isCordoned: false, isMarked: false })
      await uncordon(each)
      expect(await node(self.name)).toEqual({ isCordoned: false, isMarked: false })
      await remove('web', 'alone', 'elsewhere', 'log', ...mirrors)
    }
  })

  itNeeds([], 'leaves the Node cordoned if an operator had cordoned the Node before the drain', async () => {
    const { name } = agent.self
    await call('PATCH', `/api/v1/nodes/${name}`, { spec: { unschedulable: true } })
    expect(await agent.changeWorkload('drain')).toMatchObject({ fault: null })
    expect(await node(name)).toEqual({ isCordoned: true, isMarked: false })
    await uncordon(agent)
    expect(await node(name)).toEqual({ isCordoned: true, isMarked: false })
    await call('PATCH', `/api/v1/nodes/${name}`, { spec: { unschedulable: null } })
  })

  itNeeds([], 'waits to evict a pod until the pod’s PodDisruptionBudget allows the eviction', async () => {
    const { name } = agent.self
    const { status } = await call('POST', '/apis/policy/v1/namespaces/default/poddisruptionbudgets', {
      metadata: { name: 'shop' },
      spec: { minAvailable: 1, selector: { matchLabels: { app: 'shop' } } },
    })
    expect(status).toBe(201)
    await make('web-1', name, 'ReplicaSet')
    const drained = agent.changeWorkload('drain')
    await until('it is cordoned', async () => (await node(name)).isCordoned, { timeoutMs: TIMEOUT_MS })
    await until('it was refused', () => agent.events.includes('drain.waiting'), { timeoutMs: TIMEOUT_MS })
    expect(await pods()).toEqual(['web-1'])
    await make('web-2', server.self.name, 'ReplicaSet')
    expect(await drained).toMatchObject({ fault: null })
    expect(await pods()).toEqual(['web-2'])
    await uncordon(agent)
  })

  itNeeds([], 'times out and names the pod whose eviction a disruption budget blocks', async () => {
    await agent.killDaemon()
    agent.start(undefined, { drainTimeoutMs: 1_000 })
    agent.apply('run', {
      role: 'agent',
      clusterId: server.facts?.clusterId ?? null,
      secret: null,
      members: [server.self],
      servers: [server.self],
    })
    await agent.untilReady()
    await remove('web-2')
    await make('web-3', agent.self.name, 'ReplicaSet')
    const { fault } = await agent.changeWorkload('drain')
    expect(fault).toMatch(
      /default\/web-3 could not be evicted within 1 s: Cannot evict pod as it would violate the pod's disruption budget/,
    )
    expect(await pods()).toEqual(['web-3'])
    await uncordon(agent)
    expect(await node(agent.self.name)).toEqual({ isCordoned: false, isMarked: false })
  })

  itNeeds([], 'is not authorised to cordon another Node or to evict another Node’s pods', async () => {
    const { name } = agent.self
    await make('theirs', server.self.name, null)
    const agentDirectory = '/var/lib/rancher/k3s/agent'
    const asKubelet = async (method: string, path: string, body: object) => {
      const { stdout } = await agent.machine.host.exec([
        ...['curl', '-s', '-o', '/dev/null', '-w', '%{http_code}', '-X', method],
        ...['--cacert', `${agentDirectory}/server-ca.crt`, '--cert', `${agentDirectory}/client-kubelet.crt`],
        ...['--key', `${agentDirectory}/client-kubelet.key`],
        ...['-H', `content-type: application/${method === 'PATCH' ? 'merge-patch+' : ''}json`],
        ...(method === 'GET' ? [] : ['-d', JSON.stringify(body)]),
        `https://127.0.0.1:6444${path}`,
      ])
      return stdout
    }
    const eviction = { apiVersion: 'policy/v1', kind: 'Eviction', metadata: { name: 'theirs' } }
    expect(await asKubelet('POST', '/api/v1/namespaces/default/pods/theirs/eviction', eviction)).toBe('403')
    expect(await asKubelet('GET', '/api/v1/pods', {})).toBe('403')
    const cordon = { spec: { unschedulable: true } }
    expect(await asKubelet('PATCH', `/api/v1/nodes/${server.self.name}`, cordon)).toBe('403')
    expect(await asKubelet('PATCH', `/api/v1/nodes/${name}`, { spec: { taints: [] } })).toBe('200')
    const taint = { spec: { taints: [{ key: 'a', effect: 'NoSchedule' }] } }
    expect(await asKubelet('PATCH', `/api/v1/nodes/${name}`, taint)).toBe('403')
  })
})
