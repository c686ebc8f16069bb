import { expect, test } from 'vitest'
import { buildKubeconfig } from '../../../../src/host/distribution/kubernetes/kubeconfig.ts'
import { k3sOrder, MACHINE } from '../k3s/fixtures.ts'

test('a kubeconfig request fails with an explanation on an agent, and on a server where k3s has not started', () => {
  const requestOn = (role: 'agent' | 'server') => () =>
    buildKubeconfig('lan', k3sOrder({ role }), MACHINE, null, 'shop-12')
  expect(requestOn('agent')).toThrow('only a server that runs k3s')
  expect(requestOn('server')).toThrow('on this machine yet')
})

test('a generated kubeconfig sets tls-server-name to kubernetes.default, so that TLS verification does not depend on the server’s IP address', () => {
  const text = buildKubeconfig('lan', k3sOrder({}), MACHINE, { ca: '', cert: '', key: '' }, 'shop-12')
  expect(text).toContain('tls-server-name: kubernetes.default\n')
})
