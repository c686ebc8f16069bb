/** Failover cases that test/k3s/failover-checks.ts does not cover on complete clusters. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { freePort } from '../../../lab/machines/free-port.ts'
import { LOST_NODE_TAINT } from '../../../src/core/kubernetes/tolerations.ts'
import { forceDeleteHelmPods } from '../../../src/host/distribution/failover/helm-pods.ts'
import { isKubeletUnreachable } from '../../../src/host/distribution/failover/kubelet-probe.ts'
import { taintAsLost, untaintReturned } from '../../../src/host/distribution/failover/lost-taint.ts'
import { markAsFailed } from '../../../src/host/distribution/failover/mark-failed.ts'
import { mayMovePod, UNREACHABLE_TAINT } from '../../../src/host/distribution/failover/movable-pods.ts'
import { resolveReleasedPods } from '../../../src/host/distribution/failover/released-pods.ts'
import { shortenConntrackTimeout } from '../../../src/host/distribution/failover/unanswered-connections.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'
import { nodeSchema, podSchema } from '../../../src/host/distribution/kubernetes/schemas.ts'

import { putFile, testDirectory } from '../../directories.ts'

const noVolumes = async () => []
const metadata = (name: string) => ({ name, namespace: 'default', resourceVersion: '1' })

/** A fake Kubernetes API that serves these objects by path suffix and records changes. */
function kubernetes(objects: Record<string, object>, refused = '') {
  const changes: string[] = []
  const bodies: Record<string, unknown> = {}
  const request = async (method: string, path: string, body?: object | null) => {
    const [, name = ''] =
      /((?:kube-node-lease\/leases\/)?[^/]+(?:\/status)?)$/.exec(path.replace(/\?.*/, '')) ?? []
    if (`${method} ${name}` === refused) throw new Error('failed calling webhook')
    if (method !== 'GET') {
      changes.push(`${method} ${name}`)
      bodies[name] = body
      return '{}'
    }
    if (!(name in objects)) throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'not found', 404)
    return JSON.stringify(objects[name])
  }
  return { request, changes, bodies }
}

describe('a pod on a failed machine', () => {
  const moves = (spec: object) =>
    mayMovePod(
      podSchema.parse({
        metadata: {
          ...metadata('web'),
          uid: 'u',
          ownerReferences: [{ kind: 'ReplicaSet', controller: true }],
        },
        spec,
      }),
    )

  it.each(['projected', 'secret', 'configMap', 'emptyDir'])(
    'is moved by failover if the pod’s only volume has the stateless type "%s"',
    (type) => {
      expect(moves({ volumes: [{ name: 'v', [type]: {} }] })).toBe(true)
    },
  )

  it.each(['hostPath', 'ephemeral', 'nfs', 'csi', 'oneOfTomorrow'])(
    'is not moved by failover if the pod has a volume of type "%s", which is not on muster’s list of stateless volume types',
    (type) => {
      expect(moves({ volumes: [{ name: 'v', [type]: {} }] })).toBe(false)
    },
  )

  it.each([
    ['is not failed over if the pod tolerates all taints', { operator: 'Exists' }, false],
    [
      'is not failed over if the pod tolerates all NoExecute taints for 300 s',
      { operator: 'Exists', effect: 'NoExecute', tolerationSeconds: 300 },
      false,
    ],
    [
      'is not failed over if the pod tolerates an unreachable Node indefinitely',
      { key: UNREACHABLE_TAINT, effect: 'NoExecute' },
      false,
    ],
    [
      'is not failed over if the pod tolerates an unreachable Node for a custom time',
      { key: UNREACHABLE_TAINT, effect: 'NoExecute', tolerationSeconds: 30 },
      false,
    ],
    [
      'is failed over if the pod tolerates an unreachable Node for the default 300 s',
      { key: UNREACHABLE_TAINT, effect: 'NoExecute', tolerationSeconds: 300 },
      true,
    ],
    ['is failed over despite a NoSchedule toleration', { operator: 'Exists', effect: 'NoSchedule' }, true],
    [
      'is failed over despite an unrelated toleration',
      { key: 'CriticalAddonsOnly', operator: 'Exists' },
      true,
    ],
  ])('%s', (_, toleration, may) => {
    expect(moves({ tolerations: [toleration] })).toBe(may)
  })
})

describe('the failover of an unreachable machine’s workloads', () => {
  const machine = { name: 'rack-1', address: '10.86.0.1', hostName: 'rack-1' }
  const heldBy = (holderIdentity: string) => ({
    'kube-scheduler': { metadata: metadata('kube-scheduler'), spec: { holderIdentity } },
  })

  it.each([
    ['releases a leader election Lease held under the machine’s host name', 'rack-1_5c2f', 'rack-1', true],
    ['releases a Lease held under the machine’s FQDN', 'Rack-1.shop.example_5c2f', 'rack-1', true],
    ['keeps a Lease of the host rack-10 if the failed host is rack-1', 'rack-10_5c2f', 'rack-1', false],
    ['keeps a Lease of the host rack-1_b if the failed host is rack-1', 'rack-1_b_5c2f', 'rack-1', false],
    ['releases no leader election Lease if the machine’s host name is unknown', 'rack-1_5c2f', null, false],
  ])('%s', async (_, holder, hostName, isReleased) => {
    const api = kubernetes(heldBy(holder))
    await markAsFailed(api, { ...machine, hostName }, false, noVolumes)
    expect(api.changes).toEqual(isReleased ? ['PATCH kube-scheduler'] : [])
  })

  const TAINTED = {
    metadata: metadata('rack-1'),
    spec: { taints: [{ key: 'gpu' }, { key: LOST_NODE_TAINT, value: '7' }] },
  }
  const leased = (resourceVersion: string) => ({
    'kube-node-lease/leases/rack-1': { metadata: { name: 'rack-1', resourceVersion } },
  })

  it('changes nothing on a second run if the machine’s kubelet has renewed its Node Lease since the first run', async () => {
    const api = kubernetes({ 'rack-1': TAINTED, ...leased('8'), ...heldBy('rack-1_5c2f') })
    await markAsFailed(api, machine, true, noVolumes)
    expect(api.changes).toEqual([])
  })

  it('leaves the Node tainted until the kubelet renews its Lease, even if the machine’s muster daemon is reachable again', async () => {
    const nodes = { items: [TAINTED] }
    expect(await untaintReturned(kubernetes({ nodes, ...leased('7') }), () => true)).toEqual(['rack-1'])
    const api = kubernetes({ nodes, ...leased('8') })
    expect(await untaintReturned(api, () => true)).toEqual([])
    expect(api.bodies['rack-1']).toMatchObject({ spec: { taints: [{ key: 'gpu' }] } })
  })

  it.each([
    [
      'labels the Node of a stalled machine as failed when that machine fails',
      'stalled',
      'failed',
      '7',
      'true',
    ],
    [
      'keeps the label of a failed machine if that machine returns with a hung k3s',
      'true',
      'stalled',
      '7',
      null,
    ],
    ['labels a Node as stalled if its kubelet was back after the failure', 'true', 'stalled', '8', 'stalled'],
    ['does not label a stalled machine’s Node again', 'stalled', 'stalled', '7', null],
  ] as const)('%s', async (_, label, cause, lease, newLabel) => {
    const labelled = (value: string) => ({ labels: { [LOST_NODE_TAINT]: value } })
    const node = nodeSchema.parse({ ...TAINTED, metadata: { ...TAINTED.metadata, ...labelled(label) } })
    const api = kubernetes(leased(lease))
    await taintAsLost(api, node, cause)
    expect(Object.values(api.bodies)).toMatchObject(
      newLabel === null ? [] : [{ metadata: labelled(newLabel) }],
    )
  })

  const podOf = (kind: string, more: object = { labels: { 'pod-template-hash': 'c84' } }) => ({
    metadata: {
      ...metadata('pod'),
      uid: 'rack-1',
      ownerReferences: [{ kind, name: 'web-c84', controller: true }],
      ...more,
    },
    spec: { nodeName: 'rack-1' },
    status: { conditions: [{ type: 'Ready', status: 'True' }] },
  })
  /** @param services the machines that have endpoints for each Service */
  const serving = (pod: object, services: Readonly<Record<string, readonly string[]>>) => ({
    'rack-1': { metadata: metadata('rack-1') },
    pods: { items: [pod] },
    endpointslices: {
      items: Object.entries(services).map(([name, machines]) => ({
        metadata: { ...metadata(name), labels: { 'kubernetes.io/service-name': name } },
        endpoints: machines.map((nodeName) => ({ nodeName, targetRef: { uid: nodeName } })),
      })),
    },
  })
  const [ALONE, BOTH] = [['rack-1'], ['rack-1', 'rack-2']]

  const HELM = { labels: { 'helmcharts.helm.cattle.io/chart': 'till' } }
  const HOOK = { ownerReferences: [], annotations: { 'helm.sh/hook': 'pre-upgrade' } }
  it.each([
    ['force-deletes the pod of a Helm install Job', HELM, UNREACHABLE_TAINT, 0],
    ['force-deletes the pod of a Helm hook', HOOK, UNREACHABLE_TAINT, 0],
    [
      'keeps the pod of a Helm install Job if Kubernetes has not yet tainted the Node as unreachable',
      HELM,
      LOST_NODE_TAINT,
      undefined,
    ],
    ['does not delete the pod of a Job that is unrelated to Helm', {}, UNREACHABLE_TAINT, undefined],
  ])('%s', async (_, more, key, gracePeriodSeconds) => {
    const api = kubernetes({
      pods: { items: [podOf('Job', more)] },
      'rack-1': { ...TAINTED, spec: { taints: [{ key }] } },
    })
    await forceDeleteHelmPods(api, 'rack-1')
    expect(Object.values(api.bodies)).toMatchObject(gracePeriodSeconds === 0 ? [{ gracePeriodSeconds }] : [])
  })

  it('deletes a pod that has the annotation muster.dev/end-when-lost, unless the pod is the only endpoint of its Service', async () => {
    const pod = podOf('Cluster', { annotations: { 'muster.dev/end-when-lost': 'true' } })
    for (const [r, changes] of [
      [BOTH, ['DELETE pod', 'PATCH pod/status']],
      [ALONE, []],
    ] as const) {
      const api = kubernetes({ ...serving(pod, { r }), pod })
      await markAsFailed(api, machine, false, noVolumes)
      expect(api.changes.filter((change) => change.includes('pod'))).toEqual(changes)
    }
  })

  it.each([
    [
      'does not delete a terminating pod again',
      { deletionTimestamp: '2026-01-01T00:00:00Z' },
      {},
      'PATCH pod/status',
    ],
    [
      'does not mark a new pod as not ready just because it has the name of a deleted pod',
      {},
      { uid: 'new' },
      'DELETE pod',
    ],
  ])('%s', async (_, listed, current, change) => {
    const annotations = { 'muster.dev/end-when-lost': 'true' }
    const api = kubernetes({
      ...serving(podOf('Cluster', { annotations, ...listed }), { r: BOTH }),
      pod: podOf('Cluster', current),
    })
    await markAsFailed(api, machine, false, noVolumes)
    expect(api.changes.filter((one) => one.includes('pod'))).toEqual([change])
  })

  it.each([
    ['deletes', UNREACHABLE_TAINT, ['DELETE pod']],
    ['does not delete', 'gpu', []],
  ])('%s a pod that has a replicated volume if its Node’s only taint is "%s"', async (_, key, changes) => {
    const volumes = [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }]
    const api = kubernetes({
      ...serving({ ...podOf('StatefulSet'), spec: { nodeName: 'rack-1', volumes } }, { db: ALONE }),
      'rack-1': { metadata: metadata('rack-1'), spec: { taints: [{ key }] } },
    })
    const volume = { name: 'pvc-1', claim: 'default/till', isInUse: true, isHealthy: true }
    await markAsFailed(api, machine, false, async () => [
      { ...volume, good: BOTH, rebuilding: [], failed: [] },
    ])
    expect(api.changes.filter((change) => change.includes('pod'))).toEqual(changes)
  })

  it.each([
    [
      'does not change a StatefulSet pod that is the only endpoint of its Service',
      'StatefulSet',
      { db: ALONE },
      [],
    ],
    [
      'marks a primary database pod as not ready, so that the database’s controller can promote a replica',
      'Cluster',
      { rw: ALONE, r: BOTH },
      ['PATCH pod/status', 'PATCH rw', 'PATCH r'],
    ],
    [
      'detaches an app’s only pod from its ReplicaSet so that a replacement starts, but keeps the pod in its Service',
      'ReplicaSet',
      { web: ALONE },
      ['PATCH pod'],
    ],
    [
      'deletes a ReplicaSet pod that belongs to no Service',
      'ReplicaSet',
      {},
      ['PATCH pod/status', 'DELETE pod'],
    ],
  ])('%s', async (_, kind, services, changes) => {
    const api = kubernetes(serving(podOf(kind), services))
    await markAsFailed(api, machine, false, noVolumes)
    expect(api.changes.toSorted()).toEqual(['PATCH rack-1', ...changes].sort())
  })

  it.each([
    ['on a repeated run if the kubelet is still unreachable', '7', true],
    ['even if the Node still has the taint of an earlier failure', '8', false],
  ])('releases the machine’s leader election Lease %s', async (_, lease, isRepeat) => {
    const api = kubernetes({ 'rack-1': TAINTED, ...leased(lease), ...heldBy('rack-1_5c2f') })
    await markAsFailed(api, machine, isRepeat, noVolumes)
    expect(api.changes).toContain('PATCH kube-scheduler')
  })

  it('changes a ready pod’s Ready condition to False, and leaves the pod’s other conditions unchanged', async () => {
    const ready = (status: string) => ({
      status: {
        conditions: [
          { type: 'Initialized', status: 'True' },
          { type: 'Ready', status },
        ],
      },
    })
    const patchOf = async (status: string): Promise<unknown> => {
      const api = kubernetes(serving({ ...podOf('Job'), ...ready(status) }, {}))
      await markAsFailed(api, machine, false, noVolumes)
      return api.bodies['pod/status']
    }
    expect(await patchOf('True')).toMatchObject(ready('False'))
    expect(await patchOf('False')).toBeUndefined()
  })

  const SCHEDULED = [{ type: 'PodScheduled', status: 'True' }]
  const STARTING = [...SCHEDULED, { type: 'Ready', status: 'False' }]
  const ANY_TAINT = [{ operator: 'Exists', effect: 'NoSchedule' }]
  it.each([
    ['leaves a replacement pod alone that sets nodeName', [], [], []],
    ['leaves a replacement pod alone that tolerates the failover taint', SCHEDULED, ANY_TAINT, []],
    ['replaces a pod that was scheduled just before the Node was tainted', SCHEDULED, [], ['DELETE pod']],
    ['replaces a pod that tolerates the taint, but was there before', STARTING, ANY_TAINT, ['DELETE pod']],
  ])('%s', async (_, conditions, tolerations, changes) => {
    const pod = { ...podOf('ReplicaSet'), spec: { nodeName: 'rack-1', tolerations }, status: { conditions } }
    const api = kubernetes({ ...serving(pod, {}), 'rack-1': TAINTED, ...leased('7') })
    await markAsFailed(api, machine, true, noVolumes)
    expect(api.changes).toEqual(changes)
  })

  const STEPS = ['DELETE pod', 'PATCH pod/status', 'PATCH rack-1', 'PATCH web']
  it.each(STEPS)(
    'completes its other Kubernetes API requests before failing if an admission webhook rejects one request ("%s")',
    async (refused) => {
      const api = kubernetes(serving(podOf('ReplicaSet'), { web: BOTH }), refused)
      await expect(markAsFailed(api, machine, false, noVolumes)).rejects.toThrow('webhook')
      expect(api.changes.toSorted()).toEqual(STEPS.filter((step) => step !== refused))
    },
  )

  it.each([
    [
      'keeps a pod that was detached from its ReplicaSet while the pod is its Service’s only endpoint',
      ALONE,
      false,
      'web-c84',
      [],
    ],
    [
      'deletes a pod that was detached from its ReplicaSet once the pod’s Service has another endpoint',
      BOTH,
      false,
      'web-c84',
      ['DELETE pod'],
    ],
    [
      'returns a detached pod to its ReplicaSet if the kubelet recovers before a replacement pod is ready',
      ALONE,
      true,
      'web-c84',
      ['PATCH pod'],
    ],
    [
      'deletes a pod that was detached from its ReplicaSet if the ReplicaSet no longer exists',
      ALONE,
      true,
      'another',
      ['DELETE pod'],
    ],
  ])('%s', async (_, web, isBack, replicaSet, changes) => {
    const marks = {
      labels: { 'muster.dev/released': 'c84' },
      annotations: { 'muster.dev/released': 'web-c84' },
    }
    const api = kubernetes({ ...serving(podOf('ReplicaSet', marks), { web }), [replicaSet]: {} })
    expect([await resolveReleasedPods(api, () => isBack), api.changes]).toEqual([1 - changes.length, changes])
  })
})

it('muster’s TCP probe of the kubelet port treats a refused connection as proof that the machine is reachable', async () => {
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const ports = [(server.address() as AddressInfo).port, await freePort()]
  expect(await Promise.all(ports.map((port) => isKubeletUnreachable('127.0.0.1', port)))).toEqual([
    false,
    false,
  ])
})

it.each([
  ['is lowered from its default of 120 s to 5 s if pod failover is enabled', '120\n', true, '5'],
  ['keeps its default of 120 s if pod failover is disabled', '120\n', false, '120\n'],
  ['keeps a custom value even if pod failover is enabled', '30\n', true, '30\n'],
])('the kernel’s conntrack SYN timeout %s', async (_, before, isOn, after) => {
  const directory = testDirectory()
  const sysctlFile = putFile(join(directory, 'timeout'), before)
  const asked = Promise.withResolvers<void>()
  const loop = shortenConntrackTimeout(() => {
    asked.resolve()
    return isOn
  }, sysctlFile)
  await asked.promise
  await loop.stop()
  expect(readFileSync(sysctlFile, 'utf8')).toBe(after)
})
