import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import {
  K3S_CONFIG_HEADER,
  type K3sConfigInput,
  k3sArguments,
  k3sConfig,
  k3sEnvironment,
} from '../../../../src/host/distribution/k3s/arguments.ts'
import { writeK3sFiles } from '../../../../src/host/distribution/k3s/config-files.ts'
import { readData } from '../../../../src/host/distribution/k3s/data.ts'
import type { K3sPaths } from '../../../../src/host/distribution/k3s/paths.ts'
import { checkK3sSpec } from '../../../../src/host/distribution/k3s/start-checks.ts'
import { agentPassword, serverPassword } from '../../../../src/host/distribution/k3s/tokens.ts'
import { movedFileWarnings } from '../../../../src/host/distribution/kubernetes/managed-files.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { CA_HASH, k3sOrder, MACHINE, member, pathsIn } from './fixtures.ts'

const root = useEmptyDirectory()
let paths: K3sPaths
let input: K3sConfigInput

beforeEach(() => {
  paths = pathsIn(root)
  input = { paths, machine: MACHINE, target: null, version: null, endpoint: null, isRooted: false }
})

const bob = member('bob', '10.86.0.2')

describe('the configuration of k3s', () => {
  it.each(['initialise', 'join', 'run'] as const)(
    'has no `cluster-init` key in config.yaml if the server is about to %s the cluster',
    (action) => {
      const target = action === 'initialise' ? null : bob.address
      const order = k3sOrder({ action, members: action === 'initialise' ? [] : [bob] })
      const configuration = k3sConfig(order, { ...input, target })
      expect(Object.keys(configuration)).not.toContain('cluster-init')
      expect(k3sArguments(order, paths, [])).toEqual(['server', '--config', paths.config])
      expect(configuration.server).toBe(target === null ? undefined : 'https://10.86.0.2:6443')
    },
  )

  it('contains a server’s node name, IP addresses, TLS SANs, data directory and token file paths', () => {
    const order = k3sOrder({ members: [bob], servers: [k3sOrder().self, bob] })
    expect(k3sConfig(order, { ...input, target: bob.address })).toEqual({
      'data-dir': paths.data,
      'node-name': 'ada',
      'node-ip': '10.86.0.1',
      'token-file': paths.serverToken,
      'agent-token-file': paths.agentToken,
      server: 'https://10.86.0.2:6443',
      'advertise-address': '10.86.0.1',
      'tls-san': ['10.86.0.1', 'ada', '10.86.0.2', 'bob', '192.168.7.4', '127.0.0.1'],
      'flannel-backend': 'vxlan',
      'flannel-iface': 'muster0',
      'node-external-ip': ['192.168.7.4'],
    })
  })

  it('contains no server-only options on an agent', () => {
    const order = k3sOrder({ role: 'agent', secret: null, members: [bob] })
    const configuration = k3sConfig(order, { ...input, target: bob.address })
    expect(Object.keys(configuration).sort()).toEqual([
      'data-dir',
      'flannel-iface',
      'node-external-ip',
      'node-ip',
      'node-name',
      'server',
      'token-file',
    ])
    expect(configuration['token-file']).toBe(paths.agentToken)
  })

  it('includes the flannel backend, embedded registry, taints and kube-vip address from the cluster settings', () => {
    const settings = {
      ...defaultKubernetesSettings(),
      flannel: 'none' as const,
      registry: true,
      external: true,
      kubevip: {
        eip: '192.168.7.100',
        interface: null,
        mode: 'manifest' as const,
        version: 'v0.9.2',
        image: 'ghcr.io/kube-vip/kube-vip',
      },
      rules: [
        {
          match: { names: null, role: null },
          labels: { 'example.org/a': '1', 'node-role.kubernetes.io/worker': '' },
          taints: ['a:NoSchedule'],
        },
      ],
    }
    const configuration = k3sConfig(k3sOrder({ settings }), {
      ...input,
      endpoint: 'postgres://user:secret@db/k3s',
    })
    expect(configuration).toMatchObject({
      'flannel-backend': 'none',
      'disable-network-policy': true,
      'embedded-registry': true,
      'datastore-endpoint': 'postgres://user:secret@db/k3s',
      'node-label': ['example.org/a=1'],
      'node-taint': ['a:NoSchedule'],
    })
    expect(configuration['tls-san']).toContain('192.168.7.100')
    expect(configuration).not.toHaveProperty('flannel-iface')
  })

  it('omits a default setting of muster if the user’s k3s arguments override that setting', () => {
    const plain = defaultKubernetesSettings()
    const args = ['--flannel-backend=host-gw', '--disable=traefik']
    const merged = { ...plain, server: { ...plain.server, args, env: { A: 'b' } } }
    expect(k3sConfig(k3sOrder({ settings: merged }), input)).not.toHaveProperty('flannel-backend')
    expect(k3sArguments(k3sOrder({ settings: merged }), paths, ['--cluster-init'])).toEqual([
      'server',
      '--config',
      paths.config,
      ...args,
      '--cluster-init',
    ])
    expect(k3sEnvironment(k3sOrder({ settings: merged }), '/bin')).toEqual({ PATH: '/bin', A: 'b' })
    const replaced = { ...merged, server: { ...merged.server, replaceArgs: true, replaceEnv: true } }
    const configuration = k3sConfig(k3sOrder({ settings: replaced }), input)
    expect(configuration).not.toHaveProperty('node-external-ip')
    expect(configuration).toHaveProperty('token-file')
    expect(k3sEnvironment(k3sOrder({ settings: replaced }), '/bin')).toEqual({ PATH: '/bin', A: 'b' })
  })
})

describe('the k3s configuration and token files that muster writes', () => {
  const write = (order: ReturnType<typeof k3sOrder>): Promise<unknown> =>
    writeK3sFiles(order, k3sConfig(order, input), paths, input)
  const read = (path: string): string => readFileSync(path, 'utf8').trim()

  it('are readable only by their owner (mode 0600)', async () => {
    await write(k3sOrder())
    for (const path of [paths.config, paths.serverToken, paths.agentToken]) {
      expect(statSync(path).mode & 0o777).toBe(0o600)
    }
    expect(read(paths.config).startsWith(K3S_CONFIG_HEADER)).toBe(true)
    expect(parse(read(paths.config))).toMatchObject({ 'node-name': 'ada' })
  })

  it('replace the kubelet settings of 0.5.0, whose memory threshold could evict a healthy pod', async () => {
    const settings = join(paths.agent, 'etc/kubelet.conf.d/00-muster.conf')
    putFile(settings, 'evictionSoft: {memory.available: 256Mi}\n')
    await write(k3sOrder({ role: 'agent' }))
    expect(parse(read(settings))).not.toHaveProperty('evictionSoft')
    expect(parse(read(settings))).toMatchObject({ containerLogMaxFiles: 2 })
  })

  it('include the cluster CA’s hash in the join token once the CA is known', async () => {
    await write(k3sOrder())
    const secret = new Uint8Array(32).fill(7)
    const password = serverPassword(secret, 1)
    expect(read(paths.serverToken)).toBe(password)
    await write(k3sOrder({ clusterId: CA_HASH }))
    expect(read(paths.serverToken)).toBe(`K10${CA_HASH}::server:${password}`)
    const agents = agentPassword(new Uint8Array(32).fill(9), 1)
    expect(read(paths.agentToken)).toBe(agents)
    await write(k3sOrder({ role: 'agent', secret: null, clusterId: CA_HASH }))
    expect(read(paths.agentToken)).toBe(`K10${CA_HASH}::node:${agents}`)
    expect(new Set([agents, password, agentPassword(secret, 1), serverPassword(secret, 2)]).size).toBe(4)
  })

  it('take the place of a user-written config.yaml, which is kept as config.yaml.before-muster', async () => {
    putFile(paths.config, 'cluster-init: true\n')
    await write(k3sOrder())
    expect(read(`${paths.config}.before-muster`)).toBe('cluster-init: true')
    expect(movedFileWarnings(paths, [])).toMatchObject([{ code: 'k3s.file-aside' }])
  })
})

describe('the configuration check before k3s starts', () => {
  const check = (order = k3sOrder(), endpoint: string | null = null): Promise<void> =>
    checkK3sSpec(order, MACHINE, paths, endpoint)
  const plain = defaultKubernetesSettings()
  const code = (name: string): object => ({ problem: { code: `k3s.${name}` } })

  it('accepts a valid configuration', async () => {
    await expect(check()).resolves.toBeUndefined()
  })

  it.each([
    ['a flag that is reserved for muster', { args: ['--cluster-init'], env: {} }],
    ['an environment variable that is reserved for muster', { args: [], env: { K3S_TOKEN: 'x' } }],
  ])('rejects %s', async (_what, overrides) => {
    const settings = { ...plain, server: { ...plain.server, ...overrides } }
    await expect(check(k3sOrder({ settings }))).rejects.toMatchObject(code('reserved-argument'))
  })

  it('rejects drop-in files that set reserved keys or cannot be parsed', async () => {
    putFile(join(`${paths.config}.d`, 'old.yaml'), 'cluster-init: true\n')
    await expect(check()).rejects.toMatchObject(code('reserved-argument'))
    putFile(join(`${paths.config}.d`, 'old.yaml'), '[nonsense\n')
    await expect(check()).rejects.toMatchObject(code('unreadable-config'))
    putFile(join(`${paths.config}.d`, 'old.yaml'), '--disable=traefik\n')
    await expect(check()).rejects.toMatchObject({
      ...code('unreadable-config'),
      message: expect.stringContaining('YAML map'),
    })
  })

  it('rejects an agent without a join token, and an external datastore without an endpoint', async () => {
    const agent = k3sOrder({ role: 'agent', secret: null, agentSecret: null })
    await expect(check(agent)).rejects.toMatchObject(code('no-agent-secret'))
    const external = k3sOrder({ settings: { ...plain, external: true } })
    await expect(check(external)).rejects.toMatchObject(code('no-endpoint'))
    await expect(check(external, 'postgres://db')).resolves.toBeUndefined()
  })

  it('rejects a pod CIDR that overlaps a network of the host', async () => {
    const server = { ...plain.server, args: ['--cluster-cidr=192.168.0.0/16'] }
    const hint = (text: string): object => ({
      problem: { code: 'k3s.range-overlap', hint: expect.stringContaining(text) },
    })
    const settings = { ...plain, server }
    await expect(check(k3sOrder({ settings }))).rejects.toMatchObject(hint('muster config apply FILE'))
    // In an existing cluster, changing the CIDR would crash k3s.
    const formed = k3sOrder({ settings, clusterId: CA_HASH })
    await expect(check(formed)).rejects.toMatchObject(
      hint('change the address range of the conflicting network'),
    )
  })
})

describe('inspecting the k3s data directory', () => {
  it.each([
    ['cluster data and an etcd WAL', 'db/etcd/member/wal/0.wal', { isPresent: true, hasLog: true }],
    ['cluster data but no etcd WAL', 'db/state.db', { isPresent: true, hasLog: false }],
    ['cluster data but no etcd WAL', 'tls/server-ca.key', { isPresent: true, hasLog: false }],
    ['no cluster data', 'manifests/own.yaml', { isPresent: false, hasLog: false }],
    ['that the server was removed from etcd', 'db/etcd/tombstone', { isPresent: false, isTombstone: true }],
  ])('reports %s if the directory contains only %s', (_, file, state) => {
    putFile(join(paths.server, file), 'x')
    expect(readData(paths)).toMatchObject({ marker: null, ...state })
  })
})
