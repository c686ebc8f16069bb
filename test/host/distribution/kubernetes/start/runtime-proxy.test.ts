import { hash } from 'node:crypto'
import { expect, it } from 'vitest'
import { defaultKubernetesSettings } from '../../../../../src/core/kubernetes/settings.ts'
import {
  runtimeProxyDigest,
  runtimeVariables,
} from '../../../../../src/host/distribution/kubernetes/start/runtime-proxy.ts'
import { k3sOrder, MACHINE } from '../../k3s/fixtures.ts'

const machine = { ...MACHINE, ranges: [...MACHINE.ranges, { interface: 'muster0', cidr: '10.86.0.1/16' }] }
const PROXY = { https_proxy: 'http://shop:hunter2@proxy.example:3128/', no_proxy: 'a.example' }
const plain = defaultKubernetesSettings()
const orderWith = (server: Partial<typeof plain.server>) =>
  k3sOrder({ settings: { ...plain, server: { ...plain.server, ...server } } })

it('the machine’s HTTP proxy is passed to k3s only in CONTAINERD_ variables, with cluster CIDRs and domains exempt from the proxy', () => {
  const order = orderWith({ args: ['--service-cidr=10.53.0.0/16'], env: { NO_PROXY: 'b.example' } })
  expect(runtimeVariables({ ...PROXY, ORIGIN_CA_BUNDLE: '/etc/ca.pem' }, order, machine)).toEqual({
    CONTAINERD_HTTPS_PROXY: PROXY.https_proxy,
    CONTAINERD_NO_PROXY: 'a.example,b.example,10.86.0.0/16,10.42.0.0/16,10.53.0.0/16,.svc,.cluster.local',
    CONTAINERD_SSL_CERT_FILE: '/etc/ca.pem',
  })
})

it.each([{ env: { HTTPS_PROXY: 'other' } }, { env: { CONTAINERD_https_proxy: '' } }, { replaceEnv: true }])(
  'muster does not pass the machine’s HTTP proxy to containerd if the user overrides the k3s environment with %j',
  (server) => {
    expect(runtimeVariables(PROXY, orderWith(server), machine)).toEqual({})
    expect(runtimeProxyDigest(PROXY, orderWith(server))).toBeUndefined()
  },
)

it('the CA bundle does not change the proxy digest, so an update from 0.5.0 asks for no restart of k3s', () => {
  const env = { ...PROXY, CURL_CA_BUNDLE: '/etc/ca.pem', ORIGIN_CA_BUNDLE: '/var/lib/muster/ca-bundle.pem' }
  const released = { HTTPS_PROXY: PROXY.https_proxy, NO_PROXY: 'a.example', SSL_CERT_FILE: '/etc/ca.pem' }
  expect(runtimeProxyDigest(env, orderWith({}))).toBe(hash('sha256', JSON.stringify(released)))
})
