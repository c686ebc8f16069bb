import { expect, it, onTestFinished } from 'vitest'
import { LOST_NODE_TAINT } from '../../../src/core/kubernetes/tolerations.ts'
import { startFailoverCleanup } from '../../../src/host/distribution/failover/cleanup.ts'
import { UNREACHABLE_TAINT } from '../../../src/host/distribution/failover/movable-pods.ts'
import { RELEASED_POD_KEY, replacePod } from '../../../src/host/distribution/failover/released-pods.ts'
import { podSchema } from '../../../src/host/distribution/kubernetes/schemas.ts'
import { readyStatus } from '../api/fixtures.ts'
import { answering, apiServer, type Routes } from './faults.ts'

const DELETION = 'DELETE /api/v1/namespaces/shop/pods/web'
const DETACHED = {
  metadata: { name: 'web', namespace: 'shop', uid: 'lost', labels: { [RELEASED_POD_KEY]: 'c84' } },
  spec: { nodeName: 'lost' },
}
const HELM_POD = {
  metadata: {
    name: 'helm',
    namespace: 'kube-system',
    uid: 'helm',
    labels: { 'helmcharts.helm.cattle.io/chart': 'till' },
    ownerReferences: [{ kind: 'Job', controller: true }],
  },
  spec: { nodeName: 'lost' },
}

/** Starts the leader's cleanup in a cluster with one failed machine, whose detached pod has been replaced. */
async function cleanUp(faults: Routes, isAlive = false) {
  const routes: Routes = {
    'GET /api/v1/nodes': { items: [{ metadata: { name: 'lost', labels: { [LOST_NODE_TAINT]: 'true' } } }] },
    'GET /api/v1/pods': { items: [DETACHED] },
    [DELETION]: 200,
  }
  const working = { ...routes }
  Object.assign(routes, faults)
  const { api, kubeconfig, requests } = await apiServer((request, response) => {
    const isByNode = request.url?.includes('spec.nodeName')
    answering(isByNode ? { 'GET /api/v1/pods': { items: [HELM_POD] } } : routes)(request, response)
  })
  const status = readyStatus()
  const nodes = status.nodes.map((node, index) =>
    index === 1 ? { ...node, name: 'lost', alive: isAlive } : node,
  )
  const errors: unknown[] = []
  const loop = startFailoverCleanup(
    {
      kubeconfig,
      distribution: () => ({ kind: 'k3s', index: 1 }),
      status: () => ({ ...status, nodes, cluster: { ...status.cluster, leader: status.self.id } }),
      log(_level, _event, fields) {
        errors.push(fields?.message)
        Object.assign(routes, working)
      },
    },
    (use) => use(api),
  )
  onTestFinished(() => loop.stop())
  return { requests, errors, routes }
}

it.each([
  ['is repeated after the API server has failed', 'GET /api/v1/nodes'],
  ['continues if the Helm pods cannot be ended', 'GET /api/v1/nodes/lost'],
])('the cleanup after a failover %s', async (_, route) => {
  const { requests, errors } = await cleanUp({ [route]: 503 })
  await expect.poll(() => requests).toContain(DELETION)
  expect(errors).toContain('HTTP status 503')
})

it.each([
  ['deletes the Helm pod of an unreachable machine', 'true', false, true],
  ['deletes the Helm pod of a failed machine that has returned, but cannot start k3s', 'true', true, true],
  ['keeps the Helm pod of a machine whose k3s hung, and has not come back', 'stalled', true, false],
])('the cleanup %s', async (_, label, isAlive, isDeleted) => {
  const deletion = 'DELETE /api/v1/namespaces/kube-system/pods/helm'
  const taints = [{ key: UNREACHABLE_TAINT }, { key: LOST_NODE_TAINT, value: '7' }]
  const node = { metadata: { name: 'lost', labels: { [LOST_NODE_TAINT]: label } }, spec: { taints } }
  const routes = {
    'GET /api/v1/nodes': { items: [node] },
    'GET /api/v1/nodes/lost': node,
    'GET /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/lost': {
      metadata: { name: 'lost', resourceVersion: '7' },
    },
    [deletion]: 200,
  }

  const { requests } = await cleanUp(routes, isAlive)

  // The detached pod is deleted after the Helm pods.
  await expect.poll(() => requests).toContain(DELETION)
  expect(requests.includes(deletion)).toBe(isDeleted)
})

it('the cleanup keeps a detached pod until a replacement serves, and then deletes it', async () => {
  const route = 'GET /apis/discovery.k8s.io/v1/endpointslices'
  const sliceOf = (...nodes: string[]) => ({
    items: [
      {
        metadata: { name: 'web' },
        endpoints: nodes.map((nodeName) => ({ nodeName, targetRef: { uid: nodeName } })),
      },
    ],
  })
  const { requests, routes } = await cleanUp({ [route]: sliceOf('lost') })
  await expect.poll(() => requests.filter((request) => request === route).length).toBeGreaterThan(1)
  expect(requests).not.toContain(DELETION)

  routes[route] = sliceOf('lost', 'other')
  await expect.poll(() => requests).toContain(DELETION)
})

it('a repeated failover does not delete a pod that it has detached', async () => {
  const { api, requests } = await apiServer(answering({}))
  await replacePod(api, podSchema.parse(DETACHED), true)
  expect(requests).toEqual([])
})
