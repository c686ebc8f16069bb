import { expect, it } from 'vitest'
import { defaultKubernetesSettings } from '../../../../../src/core/kubernetes/settings.ts'
import { withNoProxy } from '../../../../../src/host/distribution/kubernetes/start/no-proxy.ts'
import { k3sOrder, MACHINE } from '../../k3s/fixtures.ts'

const machine = { ...MACHINE, ranges: [...MACHINE.ranges, { interface: 'muster0', cidr: '10.86.0.1/16' }] }
const HTTPS_PROXY = 'http://proxy.example:3128'

it.each([
  ['does not set NO_PROXY if no proxy variable is set', { A: 'b' }, { A: 'b' }],
  [
    'sets NO_PROXY to the mesh CIDR if HTTPS_PROXY is set',
    { HTTPS_PROXY },
    { HTTPS_PROXY, NO_PROXY: '10.86.0.0/16' },
  ],
  [
    'appends the mesh CIDR to an existing NO_PROXY variable',
    { HTTPS_PROXY, NO_PROXY: 'a.b' },
    { HTTPS_PROXY, NO_PROXY: 'a.b,10.86.0.0/16' },
  ],
  [
    'appends the mesh CIDR to an existing lower-case no_proxy variable',
    { https_proxy: 'x', no_proxy: 'a' },
    { https_proxy: 'x', no_proxy: 'a,10.86.0.0/16' },
  ],
])('when starting Kubernetes, muster %s', (_, given, expected) => {
  expect(withNoProxy(given, k3sOrder(), machine)).toEqual(expected)
})

it('muster does not add NO_PROXY to the environment of k3s if `distribution.replace_env` is true', () => {
  const plain = defaultKubernetesSettings()
  const settings = { ...plain, server: { ...plain.server, replaceEnv: true } }
  expect(withNoProxy({ HTTPS_PROXY }, k3sOrder({ settings }), machine)).toEqual({ HTTPS_PROXY })
})

it('servers in different subnets get the same NO_PROXY value, which lists the subnets of all servers', () => {
  const servers = ['192.0.2.7', '10.1.0.9'].map((address) => ({ ...k3sOrder().self, address }))
  for (const { address } of servers) {
    const own = { ...MACHINE, ranges: [{ interface: 'muster0', cidr: `${address}/24` }] }
    expect(withNoProxy({ HTTPS_PROXY }, k3sOrder({ servers }), own).NO_PROXY).toBe('10.1.0.0/24,192.0.2.0/24')
  }
})
