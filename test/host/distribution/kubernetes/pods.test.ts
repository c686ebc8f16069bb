import { expect, it, vi } from 'vitest'
import { KubernetesApiError } from '../../../../src/host/distribution/kubernetes/api.ts'
import type { ApiRequester } from '../../../../src/host/distribution/kubernetes/objects.ts'
import { deletePod, evictPod, listPods, mapPods } from '../../../../src/host/distribution/kubernetes/pods.ts'
import { nodeSchema, podSchema } from '../../../../src/host/distribution/kubernetes/schemas.ts'

const POD = { namespace: 'shop', name: 'web', uid: 'u1' }
const PATH = '/api/v1/namespaces/shop/pods/web'

/** A fake API that returns the responses in order. A number is an HTTP error status. */
const responding = (...responses: (object | string | number)[]) => ({
  request: vi.fn<ApiRequester['request']>(async () => {
    const next = responses.shift() ?? {}
    if (typeof next === 'number') throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'refused', next)
    return typeof next === 'string' ? next : JSON.stringify(next)
  }),
})

it('listing pods requests the next page with the same label selector if an empty page has a continue token', async () => {
  const api = responding({ metadata: { continue: 'next' }, items: null }, { items: [{ metadata: POD }] })
  const options = { namespace: 'shop', labelSelector: 'app=web', isRequired: true }
  expect(await mapPods(api, options, (pod) => pod.metadata.name)).toEqual(['web'])
  expect(api.request).toHaveBeenLastCalledWith(
    'GET',
    '/api/v1/namespaces/shop/pods?labelSelector=app%3Dweb&limit=250&continue=next',
  )
})

it('`listPods` returns an empty list on HTTP 404, unless its option `isRequired` makes the 404 an error', async () => {
  expect(await listPods(responding(404), {})).toEqual([])
  await expect(listPods(responding(404), { isRequired: true })).rejects.toMatchObject({ status: 404 })
})

it.each(['<html>', 'null', '{}', '[]', '{"items":[{}]}'])(
  'listing pods fails with MUSTER_E_KUBERNETES_MALFORMED if the API server returns the malformed body `%s`',
  async (body) => {
    await expect(listPods(responding(body), {})).rejects.toMatchObject({
      code: 'MUSTER_E_KUBERNETES_MALFORMED',
    })
  },
)

it('parsing Kubernetes API objects preserves all fields of pod conditions and Node taints', () => {
  const conditions = [{ type: 'Ready', status: 'True', observedGeneration: 2 }]
  const taints = [{ key: 'gpu', effect: 'NoExecute', timeAdded: '2026-01-02T03:00:00Z' }]
  expect(podSchema.parse({ metadata: POD, status: { conditions } }).status.conditions).toEqual(conditions)
  expect(nodeSchema.parse({ metadata: POD, spec: { taints } }).spec.taints).toEqual(taints)
})

it.each([
  ['done', 404, null],
  ['done', 409, null],
  ['refused', 429, 'refused'],
])('a pod eviction counts as %s if the API server returns HTTP %i', async (_, status, reason) => {
  expect(await evictPod(responding(status), POD)).toBe(reason)
})

it('a pod eviction falls back to policy/v1beta1 if the API server does not accept policy/v1', async () => {
  const api = responding(400)
  expect(await evictPod(api, POD)).toBeNull()
  expect(api.request.mock.lastCall).toMatchObject([
    'POST',
    `${PATH}/eviction`,
    { apiVersion: 'policy/v1beta1', deleteOptions: { preconditions: { uid: 'u1' } } },
  ])
})

it('`deletePod` sends the pod’s UID as a precondition by default, and succeeds if the pod is already gone', async () => {
  const api = responding(404)
  await deletePod(api, POD)
  await deletePod(api, POD, { anyUid: true, gracePeriodSeconds: 0 })
  expect(api.request.mock.calls).toEqual([
    ['DELETE', PATH, { preconditions: { uid: 'u1' } }],
    ['DELETE', PATH, { gracePeriodSeconds: 0 }],
  ])
  await expect(deletePod(responding(409), POD)).rejects.toMatchObject({ status: 409 })
})
