import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it } from 'vitest'
import { CLUSTER } from '../../../../../sim/engine/defaults.ts'
import type { ClusterSettings } from '../../../../../src/core/base/settings.ts'
import { defaultKubernetesSettings } from '../../../../../src/core/kubernetes/settings.ts'
import { clusterCidrs } from '../../../../../src/host/distribution/cluster-cidrs.ts'
import {
  announcedAddresses,
  createClusterInternalCheck,
  createLiveClusterInternalCheck,
} from '../../../../../src/host/net/p2p/addresses/cluster-internal.ts'
import {
  addressesOn,
  type Interfaces,
  isPodInterface,
  isVirtualInterface,
} from '../../../../../src/host/net/p2p/addresses/interfaces.ts'
import { PeerStore } from '../../../../../src/host/net/p2p/dialling/peer-store.ts'

const SETTINGS: ClusterSettings = {
  ...CLUSTER,
  replaceAfterMs: 0,
  maxNodes: 512,
  distribution: 'k3s',
  k3s: defaultKubernetesSettings(),
}
const interfaceWith = (name: string, address: string, bits: number): Interfaces => ({
  [name]: [
    {
      address,
      cidr: `${address}/${bits}`,
      netmask: '',
      mac: '',
      internal: false,
      family: 'IPv4',
    },
  ],
})
const LAN = { ...interfaceWith('eth0', '192.168.1.5', 24), ...interfaceWith('cni0', '10.42.1.1', 24) }
const inside = (changes: Partial<ClusterSettings>, interfaces: Interfaces = LAN) =>
  createClusterInternalCheck({ ...SETTINGS, ...changes }, clusterCidrs, () => interfaces)

describe('the cluster-internal IP ranges that peer discovery ignores', () => {
  it('include a shared address as soon as the plan adds that address, without a daemon restart', () => {
    const kubevip = {
      eip: '192.168.1.99',
      interface: null,
      mode: 'manifest',
      version: 'v1',
      image: 'i',
    } as const
    let plan = { index: 1, settings: SETTINGS }
    const isInside = createLiveClusterInternalCheck(() => plan, clusterCidrs)
    expect(isInside(kubevip.eip)).toBe(false)
    plan = { index: 2, settings: { ...SETTINGS, k3s: { ...defaultKubernetesSettings(), kubevip } } }
    expect(isInside(kubevip.eip)).toBe(true)
  })

  it.each([
    ['of a machine in the mesh', '10.86.0.4', {}],
    ['of flannel on another machine', '10.42.2.0', {}],
    ['of a Service', '10.43.0.1', {}],
    ['of a Service in a cluster without a mesh', '10.43.0.1', { vpnMode: 'none' }],
    ['of a pod in a k0s cluster', '10.244.1.1', { distribution: 'k0s' }],
    ['of a Service in a k0s cluster', '10.111.0.1', { distribution: 'k0s' }],
  ] as const)('include the address %s (%s)', (_what, ip, changes) => {
    expect(inside(changes)(ip)).toBe(true)
  })

  it('follow --cluster-cidr and --service-cidr instead of the default ranges if those flags are set', () => {
    const args = ['--cluster-cidr=10.20.0.0/16,fd20::/56', '--service-cidr', '10.21.0.0/16']
    const chosen = inside({
      k3s: { ...defaultKubernetesSettings(), server: { ...defaultKubernetesSettings().server, args } },
    })
    expect(['10.20.3.0', 'fd20::7', '10.21.0.1'].map(chosen)).toEqual([true, true, true])
    expect(chosen('10.42.2.0')).toBe(false)
  })

  it('include the kube-vip address', () => {
    const kubevip = {
      eip: '192.168.1.99',
      interface: null,
      mode: 'manifest',
      version: 'v1',
      image: 'i',
    } as const
    const moved = inside({ k3s: { ...defaultKubernetesSettings(), kubevip } })
    expect([moved('192.168.1.99'), moved('192.168.1.98')]).toEqual([true, false])
  })

  it('do not include the pod CIDR if the machine’s LAN overlaps that CIDR', () => {
    const taken = inside({}, interfaceWith('eth0', '10.42.0.7', 24))
    expect([taken('10.42.0.8'), taken('10.42.2.9'), taken('10.43.0.1')]).toEqual([false, false, true])
  })

  it('do not include the default pod CIDR in a cluster without Kubernetes', () => {
    for (const distribution of ['none', 'etcd'] as const)
      expect(inside({ distribution, k3s: null })('10.42.2.0')).toBe(false)
  })

  it('are filtered out of both a machine’s announced addresses and its stored peer addresses', () => {
    const own = ['/ip4/10.42.1.0/tcp/7946', '/ip4/192.0.2.5/tcp/7946'].map((text) => multiaddr(text))
    expect(announcedAddresses(own, inside({})).map(String)).toEqual(['/ip4/192.0.2.5/tcp/7946'])
    const moved = {
      eth0: [
        ...(interfaceWith('eth0', '192.0.2.5', 24).eth0 ?? []),
        ...(interfaceWith('eth0', '192.0.2.99', 32).eth0 ?? []),
      ],
    }
    const both = ['/ip4/192.0.2.99/tcp/7946', '/ip4/192.0.2.5/tcp/7946'].map((text) => multiaddr(text))
    expect(announcedAddresses(both, inside({}), moved).map(String)).toEqual(['/ip4/192.0.2.5/tcp/7946'])
    const alone = interfaceWith('eth0', '192.0.2.99', 32)
    expect(announcedAddresses(both, inside({}), alone)).toHaveLength(2)
    const containers = {
      ...interfaceWith('eth0', '169.254.7.5', 16),
      ...interfaceWith('docker0', '172.17.0.1', 16),
    }
    const here = ['/ip4/172.17.0.1/tcp/7946', '/ip4/169.254.7.5/tcp/7946'].map((text) => multiaddr(text))
    expect(announcedAddresses(here, inside({}), containers)).toHaveLength(2)
    const targets = new PeerStore('self', () => true, inside({}))
    expect(targets.learn('peer', ['/ip4/10.42.2.0/tcp/7946'])).toBeNull()
    targets.learn('peer', ['/ip4/10.42.2.0/tcp/7946', '/ip4/192.0.2.6/tcp/7946'])
    expect(targets.knownPeers()).toEqual([{ id: 'peer', addresses: ['/ip4/192.0.2.6/tcp/7946'] }])
  })
})

describe('the classification of a host’s network interfaces', () => {
  it('recognises CNI interfaces by name, regardless of their addresses', () => {
    const names = [
      'flannel.1',
      'cni0',
      'cilium_host',
      'cali12ab',
      'vxlan.calico',
      'kube-bridge',
      'kube-ipvs0',
      'tunl0',
      'wireguard.cali',
      'wg-v6.cali',
      'vxlan-v6.calico',
      'ovn0',
      'kilo0',
    ]
    expect(names.filter((name) => !isPodInterface(name))).toEqual([])
    expect(['eth0', 'br0', 'br-lan', 'wlan0', 'docker0', 'muster0', 'tun0'].filter(isPodInterface)).toEqual(
      [],
    )
    expect([...addressesOn(isPodInterface, LAN)]).toEqual(['10.42.1.1'])
  })

  it('treats container and VM bridges as virtual, but not a user’s LAN bridge', () => {
    expect(['docker0', 'br-0123456789ab', 'virbr0', 'veth12'].filter(isVirtualInterface)).toHaveLength(4)
    expect(['br-lan', 'br0', 'bond0'].filter(isVirtualInterface)).toEqual([])
  })
})
