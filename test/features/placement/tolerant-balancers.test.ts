import { expect, it } from 'vitest'
import { merge } from '../../../lab/kubernetes/objects.ts'
import {
  addBalancerTolerations,
  untoleratedTaintKeys,
} from '../../../src/features/placement/tolerant-balancers.ts'

const TOLERATIONS = 'svccontroller.k3s.cattle.io/tolerations'

it('muster adds tolerations to k3s’ load balancer for custom Node taints, but not for temporary taints or taints that k3s already tolerates', () => {
  const keys = [
    'witness',
    'CriticalAddonsOnly',
    'muster.dev/lost',
    'node.kubernetes.io/unreachable',
    'db',
    'db',
  ]
  expect(untoleratedTaintKeys(keys.map((key) => ({ taints: [{ key, effect: 'NoExecute' }] })))).toEqual([
    'db',
    'witness',
  ])
})

it('muster annotates a LoadBalancer Service with tolerations for the Nodes’ taints, unless the user has already set that annotation', async () => {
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
  expect(await addBalancerTolerations(api, ['db'])).toEqual(['shop/web'])
  expect(await addBalancerTolerations(api, ['db'])).toEqual([])
  expect(await addBalancerTolerations(api, ['gpu'])).toEqual(['shop/web'])
  expect([...services.values()][0]).toMatchObject({
    metadata: { annotations: { [TOLERATIONS]: '[{"key":"gpu","operator":"Exists"}]' } },
  })
})
