import { createHash, X509Certificate } from 'node:crypto'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { createAuthority, sign } from '../../../../lab/kubernetes/pki.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import {
  configYaml,
  type K3sConfigInput,
  k3sConfig,
  k3sEnvironment,
  restartFingerprint,
} from '../../../../src/host/distribution/k3s/arguments.ts'
import { k3sPaths } from '../../../../src/host/distribution/k3s/paths.ts'
import {
  agentPassword,
  caHash,
  pinnedToken,
  serverPassword,
} from '../../../../src/host/distribution/k3s/tokens.ts'
import { detectMachineNetwork } from '../../../../src/host/distribution/kubernetes/machine/machine-network.ts'
import { k3sOrder, member } from './fixtures.ts'

const node = (n: number) => member(`node-${n}`, `10.86.0.${n}`)
const paths = k3sPaths({
  directory: '/var/lib/muster/k3s',
  runDirectory: '/run/muster.run',
  root: '/',
  dataDirectory: '/var/lib/rancher/k3s',
  binDirectory: null,
})

const orderOf = (more: Partial<KubernetesSpec<'k3s'>> = {}): KubernetesSpec<'k3s'> =>
  k3sOrder({
    self: node(1),
    members: [node(2), node(3)],
    servers: [node(1), node(2), node(3)],
    clusterId: 'c'.repeat(64),
    ...more,
  })

const runOptions: K3sConfigInput = {
  paths,
  machine: {
    interface: 'muster0',
    isTunnel: true,
    mtu: 1_420,
    lanAddress: '192.168.1.11',
    outsideAddress: '192.168.1.11',
    lanInterface: 'eth0',
    ranges: [],
  },
  target: '10.86.0.2',
  version: null,
  endpoint: null,
  isRooted: false,
}
const configFor = (
  more: Partial<KubernetesSpec<'k3s'>> = {},
  overrides: Partial<K3sConfigInput> = {},
): Record<string, unknown> => parse(configYaml(k3sConfig(orderOf(more), { ...runOptions, ...overrides })))

describe('the k3s config.yaml', () => {
  it('sets longer etcd timeouts for high-latency servers, unless k3s is too old to support `etcd-arg`', () => {
    const settings = { ...defaultKubernetesSettings(), etcdHeartbeatMs: 1_000 }
    const timeoutArgs = ['heartbeat-interval=1000', 'election-timeout=10000']
    expect(configFor({ settings })['etcd-arg']).toEqual(timeoutArgs)
    expect(configFor({ settings }, { version: 'v1.21.3+k3s1' })).not.toHaveProperty('etcd-arg')
    expect(configFor({ settings, role: 'agent' })).not.toHaveProperty('etcd-arg')
    expect(configFor()).not.toHaveProperty('etcd-arg')
  })

  it('omits node-external-ip if --flannel-external-ip would send pod traffic outside the mesh', () => {
    expect(configFor()).toMatchObject({ 'node-ip': '10.86.0.1', 'node-external-ip': ['192.168.1.11'] })
    const plain = defaultKubernetesSettings()
    const settings = { ...plain, server: { ...plain.server, args: ['--flannel-external-ip'] } }
    for (const role of ['server', 'agent'] as const)
      expect(configFor({ settings, role })).not.toHaveProperty('node-external-ip')
    const machine = { ...runOptions.machine, isTunnel: false }
    expect(configFor({ settings }, { machine })).toHaveProperty('node-external-ip')
  })

  it('contains no tokens', () => {
    const text = JSON.stringify(configFor())
    for (const secret of [orderOf().secret, orderOf().agentSecret]) {
      expect(text).not.toContain(serverPassword(secret ?? new Uint8Array(), 1))
      expect(text).not.toContain(agentPassword(secret ?? new Uint8Array(), 1))
    }
  })

  it('lists every server name and address in tls-san', () => {
    const kubevip = {
      eip: '192.168.1.100',
      interface: null,
      mode: 'manifest',
      version: 'v1',
      image: 'i',
    } as const
    expect(configFor({ settings: { ...defaultKubernetesSettings(), kubevip } })['tls-san']).toEqual([
      ...['10.86.0.1', 'node-1', '10.86.0.2', 'node-2', '10.86.0.3', 'node-3'],
      ...['192.168.1.11', '192.168.1.100', '127.0.0.1'],
    ])
  })

  it('still contains `server` and `node-ip` if `distribution.replace_args` turns off muster’s default arguments', () => {
    const args = { args: ['--flannel-backend=host-gw'], env: {}, replaceArgs: false, replaceEnv: false }
    const merged = configFor({ settings: { ...defaultKubernetesSettings(), server: args } })
    expect(merged['flannel-backend']).toBeUndefined()
    expect(merged['flannel-iface']).toBe('muster0')
    const replaced = configFor({
      settings: { ...defaultKubernetesSettings(), server: { ...args, replaceArgs: true } },
    })
    expect(replaced['flannel-iface']).toBeUndefined()
    expect(replaced['node-external-ip']).toBeUndefined()
    expect(replaced).toMatchObject({ server: 'https://10.86.0.2:6443', 'node-ip': '10.86.0.1' })
  })

  it('sets datastore-endpoint only if an external datastore is enabled', () => {
    const endpoint = 'mysql://user:password@tcp(db:3306)/k3s'
    expect(configFor({}, { endpoint })['datastore-endpoint']).toBeUndefined()
    expect(
      configFor({ settings: { ...defaultKubernetesSettings(), external: true } }, { endpoint })[
        'datastore-endpoint'
      ],
    ).toBe(endpoint)
  })

  it('preserves any valid node name when the file is written and parsed again', async () => {
    await fc.assert(
      fc.property(fc.stringMatching(/^[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?$/), (name) => {
        expect(configFor({ self: { ...node(1), name } })['node-name']).toBe(name)
      }),
    )
  })
})

describe('k3s', () => {
  const text = (
    more: Partial<KubernetesSpec<'k3s'>> = {},
    overrides: Partial<K3sConfigInput> = {},
  ): string => {
    const order = orderOf(more)
    return restartFingerprint(
      order,
      k3sConfig(order, { ...runOptions, ...overrides }),
      k3sEnvironment(order, '/bin'),
    )
  }

  it('is not restarted if only the machine’s LAN address or the join server’s address changes', () => {
    const machine = { ...runOptions.machine, lanAddress: '192.168.1.99' }
    expect(text({ servers: [node(1)], members: [] }, { target: '10.86.0.3', machine })).toBe(text())
    expect(text({ servers: [node(1)], members: [] }, { target: null })).toBe(text())
  })

  it('is restarted on an agent if it has fetched a server setting that changes', () => {
    const plain = defaultKubernetesSettings()
    const onAgent = (more: object) => text({ role: 'agent', settings: { ...plain, ...more } })
    const withServerArgs = (...args: string[]) => onAgent({ server: { ...plain.server, args } })

    expect(withServerArgs('--disable=traefik', '--kube-apiserver-arg=v=2')).toBe(onAgent({}))
    expect(withServerArgs('--cluster-dns', '10.43.0.53')).not.toBe(onAgent({}))
    expect(withServerArgs('--disable-kube-proxy')).not.toBe(onAgent({}))
    expect(withServerArgs('--kube-apiserver-arg=tls-min-version=VersionTLS13')).not.toBe(onAgent({}))
    expect(onAgent({ flannel: 'host-gw' })).not.toBe(onAgent({}))
  })

  it('is restarted when its arguments, environment, version or labels change', () => {
    const plain = defaultKubernetesSettings()
    const server = { ...plain.server, args: ['--disable=traefik'] }
    const rules = [{ match: { names: null, role: null }, labels: { disk: 'ssd' }, taints: [] }]
    for (const more of [
      { settings: { ...plain, server } },
      { settings: { ...plain, server: { ...plain.server, env: { A: '1' } } } },
      { settings: { ...plain, rules } },
      { version: 'v1.34.1+k3s1' },
    ])
      expect(text(more)).not.toBe(text())
  })
})

describe('k3s tokens', () => {
  it('have different passwords for servers and agents, and get a new server password when the datastore is re-created', () => {
    const secret = new Uint8Array(32).fill(1)
    const passwords = [serverPassword(secret, 1), serverPassword(secret, 2), agentPassword(secret, 1)]
    expect(new Set(passwords).size).toBe(3)
    for (const each of passwords) expect(each).toMatch(/^[0-9a-f]{64}$/)
    expect(pinnedToken('ab', 'server', 'pw')).toBe('K10ab::server:pw')
  })

  it('identify a single CA by the SHA-256 of its file, and a CA chain by the SHA-256 of the root certificate', async () => {
    const [root, other] = await Promise.all([createAuthority('root'), createAuthority('other')])
    const leaf = await sign(root, { commonName: 'below', uses: ['server'] })
    const sha256 = (data: string | Buffer): string => createHash('sha256').update(data).digest('hex')
    expect(caHash(root.crt)).toBe(sha256(root.crt))
    expect(caHash(leaf.crt + root.crt)).toBe(sha256(new X509Certificate(root.crt).raw))
    // A self-signed root is its own chain. `k3s certificate rotate-ca` produces such a file.
    expect(caHash(root.crt + other.crt)).toBe(sha256(root.crt + other.crt))
  })

  it('contain no CA hash if the CA certificate is empty or invalid', () => {
    expect(caHash('')).toBeNull()
    expect(caHash('-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n')).toBeNull()
  })
})

describe('network detection for k3s', () => {
  const info = (address: string, cidr: string) => ({
    address,
    cidr,
    family: 'IPv4' as const,
    internal: false,
    mac: '',
    netmask: '',
  })

  it.each([
    ['a second interface if the default route uses VirtualBox NAT', '10.0.2.15', [], '192.168.56.11'],
    [
      'a second interface if another member has the same address as the default interface',
      '10.9.0.15',
      ['10.9.0.15', '192.168.56.12'],
      '192.168.56.11',
    ],
    ['the only interface in another member’s subnet', '10.9.0.15', ['192.168.56.12'], '192.168.56.11'],
    [
      'the default route’s interface if both interfaces share a subnet with a member',
      '10.9.0.15',
      ['10.9.0.16', '192.168.56.12'],
      '10.9.0.15',
    ],
    [
      'the default route’s interface if that interface has a public IP address',
      '203.0.113.5',
      ['192.168.56.12'],
      '203.0.113.5',
    ],
  ])('takes the LAN address from %s', (_, address, members, expected) => {
    const all = {
      eth0: [info(address, `${address}/24`)],
      eth1: [info('192.168.56.11', '192.168.56.11/24')],
    }
    expect(detectMachineNetwork('10.86.0.1', all, 'eth0', () => false, members).lanAddress).toBe(expected)
  })

  it('takes the LAN address from the default route’s interface, not from a CNI or mesh interface', () => {
    const all = {
      cni0: [info('10.42.0.1', '10.42.0.1/24')],
      eth1: [info('172.16.0.9', '172.16.0.9/24')],
      eth0: [info('192.168.1.11', '192.168.1.11/24')],
      muster0: [info('10.86.0.1', '10.86.0.1/16')],
    }
    const machine = detectMachineNetwork('10.86.0.1', all, 'eth0')
    expect(machine).toMatchObject({ interface: 'muster0', lanAddress: '192.168.1.11', lanInterface: 'eth0' })
    expect(machine.ranges.map(({ interface: name }) => name)).toEqual(['eth1', 'eth0', 'muster0'])
    expect(detectMachineNetwork('192.168.1.11', { eth0: all.eth0 }, 'eth0')).toMatchObject({
      interface: 'eth0',
      lanAddress: null,
    })
    expect(detectMachineNetwork('10.86.0.1', { eth0: all.eth0 }, null).interface).toBeNull()
    const moved = [info('192.168.1.100', '192.168.1.100/32'), ...all.eth0]
    expect(detectMachineNetwork('10.86.0.1', { ...all, eth0: moved }, 'eth0').lanAddress).toBe('192.168.1.11')
  })
})
