import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { PodNameServers } from '../../../../src/host/distribution/k3s/name-servers.ts'
import type { PodReference } from '../../../../src/host/distribution/kubernetes/pods.ts'
import { type Pod, podSchema } from '../../../../src/host/distribution/kubernetes/schemas.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'

const GOOGLE = 'nameserver 8.8.8.8\n'
const POD_RESOLV_CONF = 'agent/etc/resolv.conf'
const DHCP_RESOLV_CONF = 'run/systemd/resolve/resolv.conf'
const KUBELET = 'agent/etc/kubelet.conf.d/00-k3s-defaults.conf'

const root = useEmptyDirectory()
let servers: PodNameServers
let evicted: string[]

const put = (path: string, text: string): string => putFile(join(root, path), text)
const podResolvConf = (): string => readFileSync(join(root, POD_RESOLV_CONF), 'utf8').replace(/^#.*\n/gm, '')

const pod = (name: string): Pod =>
  podSchema.parse({
    metadata: { namespace: 'kube-system', name, ownerReferences: [{ kind: 'ReplicaSet', controller: true }] },
  })
const api = {
  pods: async () => [pod('coredns-1'), pod('traefik-1')],
  async evict({ name }: PodReference) {
    evicted.push(name)
    return null
  },
}

beforeEach(() => {
  servers = new PodNameServers(root, join(root, 'agent'))
  evicted = []
  put('etc/resolv.conf', 'nameserver 127.0.0.53\nsearch .\n')
  put(POD_RESOLV_CONF, GOOGLE)
  put(KUBELET, `resolvConf: ${join(root, POD_RESOLV_CONF)}\n`)
})

it('muster updates the pods’ resolv.conf and restarts CoreDNS once if DHCP provides name servers only after k3s has started', async () => {
  await servers.follow('ada', api)
  expect([podResolvConf(), evicted]).toEqual([GOOGLE, []])
  put(DHCP_RESOLV_CONF, '# by DHCP\nnameserver 192.168.7.1\nnameserver fe80::1%2\nsearch shop\n')
  await servers.follow('ada', null)
  expect(podResolvConf()).toBe('nameserver 192.168.7.1\nsearch shop\n')
  await servers.follow('ada', { ...api, evict: async () => 'its disruption budget' })
  await servers.follow('ada', api)
  await servers.follow('ada', api)
  expect(evicted).toEqual(['coredns-1'])
})

it('a change of the host’s DNS servers does not restart CoreDNS if the kubelet uses a custom resolv.conf', async () => {
  put(KUBELET, 'resolvConf: /etc/of-a-person.conf\n')
  put(DHCP_RESOLV_CONF, 'nameserver 192.168.7.1\n')
  await servers.follow('ada', api)
  expect([podResolvConf(), evicted]).toEqual([GOOGLE, []])
})

it.each(['the host’s', 'the generated'])(
  'muster restarts CoreDNS if the name servers in %s resolv.conf have changed since the daemon’s previous run',
  async (file) => {
    if (file === 'the host’s') put(KUBELET, 'resolvConf: /etc/resolv.conf\n')
    const evictionsWith = async (...addresses: string[]): Promise<number> => {
      evicted = []
      put('etc/resolv.conf', addresses.map((address) => `nameserver ${address}\n`).join(''))
      await new PodNameServers(root, join(root, 'agent')).follow('ada', api)
      return evicted.length
    }
    await evictionsWith('192.168.7.1', '192.168.7.2')
    expect(await evictionsWith()).toBe(0)
    expect(await evictionsWith('127.0.0.53')).toBe(0)
    expect(await evictionsWith('192.168.7.2', '192.168.7.1')).toBe(0)
    expect(await evictionsWith('192.168.8.1')).toBe(1)
    expect(await evictionsWith('192.168.8.1')).toBe(0)
  },
)
