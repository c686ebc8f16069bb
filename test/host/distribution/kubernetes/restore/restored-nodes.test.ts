import { expect, it } from 'vitest'
import {
  type KubernetesApi,
  KubernetesApiError,
  type KubernetesNode,
} from '../../../../../src/host/distribution/kubernetes/api.ts'
import {
  RESTORED_ANNOTATION,
  RestoredNodes,
} from '../../../../../src/host/distribution/kubernetes/restore/restored-nodes.ts'
import { podSchema } from '../../../../../src/host/distribution/kubernetes/schemas.ts'
import { answering, apiServer } from '../../faults.ts'
import { k3sOrder, plainNode } from '../../k3s/fixtures.ts'

const restored = (name: string): KubernetesNode => ({
  ...plainNode(name, false),
  annotations: { [RESTORED_ANNOTATION]: 'unchecked' },
})
const [ADA, BOB, OLD] = [plainNode('ada', true), plainNode('bob', false), restored('old')]
const LEADER = k3sOrder({ epoch: 2, machines: ['ada', 'bob'] })

function setUp(serversHaveNodes = true) {
  const calls: string[] = []
  const api = {
    request: async (method: string, path: string) => `${calls.push(`${method} ${path}`)}`,
    patchNode: async (name: string) => void calls.push(`cordon ${name}`),
    pods: async (name: string) => [podSchema.parse({ metadata: { name: `on-${name}`, namespace: 'shop' } })],
  } as Partial<KubernetesApi> as KubernetesApi
  return { calls, api, nodes: new RestoredNodes(() => serversHaveNodes) }
}

it('after a datastore restore, the leader deletes the pods of a restored Node only if the Node’s machine is no longer in the cluster', async () => {
  const { calls, api, nodes } = setUp()
  const all = [ADA, restored('bob'), OLD, plainNode('registered-later', false)]
  expect(await nodes.release(LEADER, all, api, 0)).toEqual(['old'])
  expect(calls).toEqual([
    'PATCH /api/v1/nodes/bob/status',
    'cordon old',
    'DELETE /api/v1/namespaces/shop/pods/on-old',
  ])
})

it('after a datastore restore, a server that is not the leader deletes no pods from Nodes whose machines no longer exist', async () => {
  const { calls, api, nodes } = setUp()
  expect(await nodes.release(k3sOrder({ epoch: 2 }), [ADA, BOB, OLD], api, 0)).toEqual([])
  expect(calls).toEqual([])
})

it('after a datastore restore, the leader waits up to three minutes for all machines to be ready before it reschedules pods', async () => {
  const { api, nodes } = setUp()
  expect(await nodes.release(LEADER, [ADA, OLD], api, 0)).toEqual([])
  expect(await nodes.release(LEADER, [ADA, { ...BOB, ready: false }, OLD], api, 179_000)).toEqual([])
  expect(await nodes.release(LEADER, [ADA, OLD], api, 180_000)).toEqual(['old'])
})

it('after a datastore restore, the leader reschedules pods without waiting for the Node of a server that runs no kubelet', async () => {
  const { api, nodes } = setUp(false)
  expect(await nodes.release(LEADER, [BOB, OLD], api, 0)).toEqual(['old'])
})

it('a datastore restore finishes even if Kubernetes keeps rejecting muster’s request to annotate a Node', async () => {
  const { api, nodes } = setUp()
  const error = new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'failed calling webhook', 500)
  const refusing = { ...api, nodes: async () => [ADA], request: () => Promise.reject(error) }
  expect(await nodes.annotate(LEADER, refusing, 0)).toBe(false)
  expect(await nodes.annotate(LEADER, refusing, 30_000)).toBe(true)
})

it('after a datastore restore, a lost Node is released although it cannot be cordoned and one of its pods cannot be deleted', async () => {
  const routes = {
    'PATCH /api/v1/nodes/old': 500,
    'GET /api/v1/pods': {
      items: ['guarded', 'web'].map((name) => ({ metadata: { name, namespace: 'shop' } })),
    },
    'DELETE /api/v1/namespaces/shop/pods/guarded': 500,
    'DELETE /api/v1/namespaces/shop/pods/web': 200,
  }
  const { api, requests } = await apiServer(answering(routes))
  expect(await setUp().nodes.release(LEADER, [ADA, BOB, OLD], api, 0)).toEqual(['old'])
  expect(requests).toEqual(Object.keys(routes))
})

it('a datastore restore uncordons the Node that muster had cordoned at the time of the backup, but not a user’s', async () => {
  const annotations = { [RESTORED_ANNOTATION]: 'unchecked' }
  const items = [
    {
      metadata: { name: 'rebooting', annotations: { ...annotations, 'muster.dev/cordoned': 'for a reboot' } },
    },
    { metadata: { name: 'of-a-user', annotations }, spec: { unschedulable: true } },
  ]
  const routes = { 'GET /api/v1/nodes': { items }, 'PATCH /api/v1/nodes/rebooting': 200 }
  const { api, requests } = await apiServer(answering(routes))
  expect(await setUp().nodes.annotate(LEADER, api, 0)).toBe(true)
  expect(requests).toEqual(Object.keys(routes))
})
