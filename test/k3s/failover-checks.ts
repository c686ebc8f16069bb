/** Failover tests shared by k3s and k0s. The fakes run no controllers, so the tests create the objects. */
import { expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { type Cluster, logged, statusOf } from '../e2e/cluster.ts'
import { TIMEOUT_MS } from './machines.ts'

export interface FailingCluster {
  readonly cluster: Cluster
  /** A server that stays powered on. */
  readonly server: LabHost
  readonly victim: LabHost
  call(method: string, path: string, body?: object): Promise<{ status: number; text: string }>
}

const PODS = '/api/v1/namespaces/default/pods'
const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices'
const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases'
const UNREACHABLE = 'node.kubernetes.io/unreachable'
const MANAGED = { 'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io' }
const tolerating = (tolerationSeconds: number) => ({
  tolerations: [{ key: UNREACHABLE, operator: 'Exists', effect: 'NoExecute', tolerationSeconds }],
})

export function failoverChecks(failing: () => FailingCluster): void {
  const read = async (path: string) => JSON.parse((await failing().call('GET', path)).text)
  const make = async (path: string, object: object) =>
    expect(await failing().call('POST', path, object)).toMatchObject({ status: 201 })
  const makePod = (name: string, { name: nodeName }: LabHost, kind: string, spec: object = {}) =>
    make(PODS, {
      metadata: { name, ownerReferences: [{ kind, name: 'owner', uid: 'u', controller: true }] },
      spec: { nodeName, ...tolerating(300), ...spec },
      status: { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] },
    })
  const podStates = async () => {
    const states: Record<string, string> = {}
    for (const { metadata, status } of (await read(PODS)).items)
      if (!metadata.deletionTimestamp) states[metadata.name] = `ready: ${status.conditions[0].status}`
    return states
  }
  const taints = async () => JSON.stringify((await read(`/api/v1/nodes/${failing().victim.name}`)).spec)
  const eventsOf = (event: string) => failing().cluster.lab.hosts.flatMap((host) => logged(host, event))

  it('the failover_after setting is 6s in a new cluster, and changing the setting starts no rollout', async () => {
    const { server } = failing()
    expect((await server.muster(['config', 'print', '--plan'])).stdout).toContain('failover_after: 6s')
    const changed = await server.muster(['config', 'set', 'failover_after', '7s', '--yes'])
    expect(changed.exitCode, changed.stderr).toBe(0)
    const { stdout } = await server.muster(['config', 'print', '--plan'])
    expect(stdout).toContain('failover_after: 7s')
    expect(stdout).not.toContain('MUSTER_')
    expect((await statusOf(server)).rollout).toBeNull()
  })

  it('muster moves no pods off a machine on which only the muster daemon is down', async () => {
    const { server, victim } = failing()
    await makePod('web', victim, 'ReplicaSet', { volumes: [{ name: 'pages', configMap: { name: 'pages' } }] })
    await victim.kill9()
    // Wait for twice `failover_after`, plus two rounds of probes.
    const isLongUnreachable = async () =>
      (await statusOf(server)).nodes.some(
        ({ name, lastSeenMs }) => name === victim.name && (lastSeenMs ?? 0) > 20_000,
      )
    await until('the machine has been unreachable for 20 s', isLongUnreachable, {
      timeoutMs: TIMEOUT_MS,
      everyMs: 1_000,
    })
    expect(eventsOf('failover.begun')).toEqual([])
    expect(await podStates()).toEqual({ web: 'ready: True' })
  })

  it('if a machine loses power, muster takes the machine’s pods out of their Services, and evicts the pods that can run elsewhere', async () => {
    const { cluster, server, victim } = failing()
    await makePod('elsewhere', server, 'ReplicaSet')
    await makePod('database', victim, 'StatefulSet')
    await makePod('log', victim, 'DaemonSet')
    await makePod('patient', victim, 'ReplicaSet', tolerating(3_600))
    await makePod('till', victim, 'ReplicaSet', {
      volumes: [{ name: 'v', persistentVolumeClaim: { claimName: 'v' } }],
    })
    await make(SLICES, {
      metadata: {
        name: 'web',
        labels: MANAGED,
      },
      endpoints: [victim, server].map(({ name }) => ({
        nodeName: name,
        conditions: { ready: true, serving: true },
      })),
    })
    await makePod('only', victim, 'StatefulSet')
    await make(SLICES, {
      metadata: { name: 'only', labels: { ...MANAGED, 'kubernetes.io/service-name': 'only' } },
      endpoints: [{ nodeName: victim.name, targetRef: { uid: (await read(`${PODS}/only`)).metadata.uid } }],
    })
    const holders = { 'kube-controller-manager': victim, 'kube-scheduler': server }
    for (const [name, host] of Object.entries(holders))
      await make(LEASES, { metadata: { name }, spec: { holderIdentity: `${host.name}_5c2f` } })

    await cluster.lab.powerOff(victim)
    await until('failover is applied', () => eventsOf('failover.told').length > 0, { timeoutMs: TIMEOUT_MS })

    expect(await podStates()).toEqual({
      elsewhere: 'ready: True',
      database: 'ready: False',
      log: 'ready: False',
      only: 'ready: True',
      patient: 'ready: False',
      till: 'ready: False',
    })
    expect((await read(`${SLICES}/web`)).endpoints).toMatchObject([
      { nodeName: victim.name, conditions: { ready: false, serving: false } },
      { nodeName: server.name, conditions: { ready: true } },
    ])
    expect(await taints()).toContain('muster.dev/lost')
    expect((await read(`${LEASES}/kube-controller-manager`)).spec.holderIdentity).toBe('')
    expect((await read(`${LEASES}/kube-scheduler`)).spec.holderIdentity).toBe(`${server.name}_5c2f`)
  })

  it('the taint that muster puts on a failed machine’s Node is removed when the machine returns', async () => {
    const { cluster, victim } = failing()
    await cluster.lab.powerOn(victim)
    await victim.startDaemon()
    await expect.poll(taints, { timeout: TIMEOUT_MS, interval: 1_000 }).not.toContain('muster.dev/lost')
  })
}
