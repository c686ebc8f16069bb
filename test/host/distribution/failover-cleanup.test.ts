import { expect, it, onTestFinished } from 'vitest'
import { LOST_NODE_TAINT } from '../../../src/core/kubernetes/tolerations.ts'
import { startFailoverCleanup } from '../../../src/host/distribution/failover/cleanup.ts'
import { RELEASED_POD_KEY, replacePod } from '../../../src/host/distribution/failover/released-pods.ts'
import { podSchema } from '../../../src/host/distribution/kubernetes/schemas.ts'
import { readyStatus } from '../api/fixtures.ts'
import { answering, apiServer, type Routes } from './faults.ts'

const DELETION = 'DELETE /api/v1/namespaces/shop/pods/web'
const DETACHED = {
  metadata: { name: 'web', namespace: 'shop', uid: 'lost', labels: { [RELEASED_POD_KEY]: 'c84' } },
  spec: { nodeName: 'lost' },
}

/** Starts the leader's cleanup in a cluster with one failed machine, whose detached pod has been replaced. */
async function cleanUp(faults: Routes) {
  const routes: Routes = {
    'GET /api/v1/nodes': { items: [{ metadata: { name: 'lost', labels: { [LOST_NODE_TAINT]: 'true' } } }] },
    'GET /api/v1/pods': { items: [DETACHED] },
    [DELETION]: 200,
  }
  const working = { ...routes }
  const { api, kubeconfig, requests } = await apiServer(answering(Object.assign(routes, faults)))
  const status = readyStatus()
  const errors: unknown[] = []
  const loop = startFailoverCleanup(
    {
      kubeconfig,
      distribution: () => ({ kind: 'k3s', index: 1 }),
      status: () => ({ ...status, cluster: { ...status.cluster, leader: status.self.id } }),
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
