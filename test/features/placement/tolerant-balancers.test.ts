import { expect, it } from 'vitest'
import { merge } from '../../../lab/kubernetes/objects.ts'
import { letBalancersTolerate, repellingKeys } from '../../../src/features/placement/tolerant-balancers.ts'

const TOLERATIONS = 'svccontroller.k3s.cattle.io/tolerations'

it('k3s’ load balancer needs extra tolerations only for permanent taints that it does not already tolerate', () => {
  const keys = [
    'witness',
    'CriticalAddonsOnly',
    'muster.dev/lost',
    'node.kubernetes.io/unreachable',
    'db',
    'db',
  ]
  expect(repellingKeys(keys.map((key) => ({ taints: [{ key, effect: 'NoExecute' }] })))).toEqual([
    'db',
    'witness',
  ])
})

it('LoadBalancer Services get tolerations for the nodes’ taints, unless the user has set their own', async () => {
  const service = (name: string, type: string, annotations = {}): [string, unknown] => [
    `/api/v1/namespaces/shop/services/${name}`,
    { metadata: { name, namespace: 'shop', resourceVersion: '1', annotations }, spec: { type } },
  ]
  const services = new Map([
    service('web', 'LoadBalancer'),
    service('db', 'ClusterIP'),
    service('own', 'LoadBalancer', { [TOLERATIONS]: '[]' }),
  ])
  const api = {
    async request(method: string, path: string, body?: object | null) {
      if (method === 'PATCH') services.set(path, merge(services.get(path), body))
      return JSON.stringify({ items: [...services.values()] })
    },
  }
  expect(await letBalancersTolerate(api, ['db'])).toEqual(['shop/web'])
  expect(await letBalancersTolerate(api, ['db'])).toEqual([])
  expect(await letBalancersTolerate(api, ['gpu'])).toEqual(['shop/web'])
  expect([...services.values()][0]).toMatchObject({
    metadata: { annotations: { [TOLERATIONS]: '[{"key":"gpu","operator":"Exists"}]' } },
  })
})
