import { isDeepStrictEqual } from 'node:util'
import { describe, expect, it } from 'vitest'
import { KAIROS_TABLE } from '../../src/config/kairos/kairos.ts'
import { ConfigError, type NodeConfig } from '../../src/config.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import {
  EDGEVPN,
  EDGEVPN_YAML,
  errorAt,
  errorsOf,
  read,
  short,
  TOKEN,
  testFiles,
  tokenFor,
} from './config-files.ts'

const KIND = 'muster: {distribution: {kind: k3s}}'

function write(text: string): string {
  const files = testFiles()
  return files.write('90_custom.yaml', `#cloud-config\n${text}\n`)
}

const readText = (text: string): NodeConfig => read([write(text)])

/** Builds a cloud-config with this key, in `p2p:` or another block. */
function withKey(key: string, value: string): string {
  const [block = '', ...path] = key.split('.')
  const nested = path.reduceRight((inner, name) => `{${name}: ${inner}}`, value)
  const token = `network_token: ${EDGEVPN}`
  if (block !== 'p2p') return `p2p: {${token}}\n${block}: ${nested}\n${KIND}`
  const own = path[0] === 'network_token' ? '' : `, ${token}`
  return `p2p: ${nested.slice(0, -1)}${own}}\n${KIND}`
}

/** Returns the settings that differ from those of a cloud-config with only the token. */
function effect(key: string, value: string): Readonly<Record<string, unknown>> {
  const flat = ({
    settings,
    discovery,
    k3s,
    writesHostNames: names,
  }: NodeConfig): Record<string, unknown> => {
    const { network, expect: machines, serverPreference, cluster } = settings
    return {
      network,
      expect: machines,
      serverPreference,
      servers: cluster.servers,
      vpnMode: cluster.vpnMode,
      dht: discovery.dht,
      names,
      address: cluster.address,
      ...cluster.k3s,
      externalDb: k3s.externalDb?.current?.reveal(),
    }
  }
  const before = readText(`p2p: {network_token: ${EDGEVPN}}\n${KIND}`)
  const after = readText(withKey(key, value))
  const own = after.warnings.filter(
    ({ message }) => message.includes(`: ${key}: `) && !message.includes('EdgeVPN token'),
  )
  const changed = Object.entries(flat(after)).filter(
    ([name, what]) => !isDeepStrictEqual(flat(before)[name], what),
  )
  return {
    ...Object.fromEntries(changed),
    ...(own.length === 0 ? {} : { warns: own.map(({ code }) => code).join() }),
  }
}

const PLAIN = defaultKubernetesSettings().server
const IGNORED = { warns: 'config.ignored' }
const SAMPLE_VALUES = {
  enabled: 'true',
  env: '{A: b}',
  args: '[--x]',
  replace_env: 'true',
  replace_args: 'true',
}

type Case = readonly [key: string, value: string, effect: Readonly<Record<string, unknown>>, label?: string]

/** Every entry of the translation table, with a value and the resulting settings. */
const CASES: readonly Case[] = [
  [
    'p2p.network_token',
    tokenFor(5),
    { network: 'shop-12', expect: 5 },
    'sets the network name and the expected machine count to the values encoded in the token',
  ],
  ['p2p.network_id', 'prod', { network: 'prod' }],
  ['p2p.network_id', '42', { network: '42' }],
  [
    'p2p.network_id',
    'Shop_12',
    { network: 'shop-12', warns: 'config.network-name' },
    'is normalised to the network name "shop-12", and causes a warning',
  ],
  ['p2p.minimum_nodes', '3', { expect: 3, warns: 'config.minimum-nodes' }],
  [
    'p2p.role',
    'master',
    { serverPreference: 'prefer', warns: 'config.role,config.role' },
    'makes the machine a preferred candidate for the server role, and causes a warning',
  ],
  ['p2p.role', 'worker', { serverPreference: 'never' }, 'prevents the machine from becoming a server'],
  ['p2p.role', 'none', {}],
  ['p2p.role', '""', {}],
  ['p2p.disable_dht', 'true', { dht: false }],
  ['p2p.disable_dht', 'yes', { dht: false }],
  [
    'p2p.disable_dht',
    'false',
    { warns: 'config.one-lan' },
    'causes a warning that discovery is still limited to one LAN',
  ],
  ['p2p.dht_enabled', 'false', { dht: false }],
  [
    'p2p.dht_enabled',
    'true',
    { warns: 'config.one-lan' },
    'causes a warning that discovery is still limited to one LAN',
  ],
  ['p2p.vpn.create', 'false', { vpnMode: 'none' }],
  ['p2p.vpn.create', 'true', {}],
  ['p2p.vpn.use', 'false', { vpnMode: 'none', warns: 'config.vpn' }],
  ['p2p.vpn.use', 'true', {}],
  ['p2p.vpn.env', '{EDGEVPNDHT: "false"}', IGNORED],
  ['p2p.vpn.env', '{}', {}],
  ['p2p.auto.ha.master_nodes', '2', { servers: 3, expect: 3, warns: 'config.minimum-nodes' }],
  ['p2p.auto.ha.master_nodes', '4', { servers: 5, expect: 5, warns: 'config.minimum-nodes' }],
  ['p2p.auto.ha.master_nodes', '6', { servers: 7, expect: 7, warns: 'config.minimum-nodes' }],
  [
    'p2p.auto.ha.master_nodes',
    '1',
    { warns: 'config.servers' },
    'means 2 servers in Kairos, which muster rounds down to 1 with a warning',
  ],
  [
    'p2p.auto.ha.master_nodes',
    '3',
    { servers: 3, expect: 4, warns: 'config.minimum-nodes,config.servers' },
    'means 4 servers in Kairos, which muster rounds down to 3 with a warning',
  ],
  [
    'p2p.auto.ha.master_nodes',
    '9',
    { servers: 7, expect: 10, warns: 'config.minimum-nodes,config.servers' },
    'configures only the maximum of 7 servers, and causes a warning',
  ],
  ['p2p.auto.ha.master_nodes', '0', {}],
  ['p2p.auto.ha.enable', 'true', { servers: 'auto', warns: 'config.servers' }],
  ['p2p.auto.ha.enable', 'false', {}],
  [
    'p2p.auto.ha.external_db',
    'postgres://db',
    { external: true, externalDb: 'postgres://db' },
    'configures an external datastore at that URL',
  ],
  ['p2p.auto.ha.external_db', '""', {}],
  ['p2p.auto.enable', 'false', IGNORED],
  ['p2p.auto.enable', 'true', {}],
  ['p2p.dynamic_roles', 'true', IGNORED],
  ['p2p.dynamic_roles', 'false', {}],
  ['p2p.dns', 'true', {}],
  ['p2p.dns', 'false', { names: false }],
  ['p2p.loglevel', 'debug', IGNORED],
  ...['k0s', 'k0s-worker'].flatMap((block) =>
    Object.entries(SAMPLE_VALUES)
      .filter(([key]) => key !== 'enabled')
      .map(
        ([key, value]) =>
          [
            `${block}.${key}`,
            value,
            IGNORED,
            'is ignored with a warning if the distribution is k3s',
          ] as const,
      ),
  ),
  ['k0s-worker.enabled', 'true', {}, 'has no effect if the `muster:` block selects k3s'],
  ['k0s.enabled', 'true', {}, 'has no effect if the `muster:` block selects k3s'],
  ['k0s.enabled', 'false', {}],
  ['k3s.enabled', 'true', {}],
  ['k3s.enabled', 'false', {}, 'has no effect if the `muster:` block selects k3s'],
  [
    'k3s.args',
    '["--disable=traefik", "--write-kubeconfig-mode 0644"]',
    {
      server: { ...PLAIN, args: ['--disable=traefik', '--write-kubeconfig-mode', '0644'] },
    },
    'is split at the space, so that k3s gets three arguments',
  ],
  [
    'k3s.args',
    `['--kubelet-arg="max-pods=200"', '--node-label "gpu=true"']`,
    { server: { ...PLAIN, args: ['--kubelet-arg=max-pods=200', '--node-label', 'gpu=true'] } },
    'is passed to k3s without the double quotes',
  ],
  ['k3s.args', '[]', {}],
  // These are the placeholders from Kairos' configuration reference.
  [
    'k3s.args',
    `['--node-label ""', '--data-dir ""']`,
    {},
    'is silently ignored, because both flags have empty values',
  ],
  [
    'k3s.args',
    '[--flannel-backend=none, --debug]',
    { flannel: 'none', server: { ...PLAIN, args: ['--debug'] } },
    'sets distribution.flannel to none, and keeps only --debug as a k3s argument',
  ],
  ['k3s.args', '[--embedded-registry]', { registry: true }],
  [
    'k3s.args',
    '["--token abc", --cluster-init]',
    { warns: 'config.ignored,config.ignored' },
    'is ignored with warnings, because muster manages both flags',
  ],
  ['k3s.env', '{K3S_TOKEN: secret}', IGNORED],
  [
    'k3s.env',
    '{K3S_DATASTORE_ENDPOINT: "postgres://db"}',
    { external: true, externalDb: 'postgres://db' },
    'configures an external datastore at that URL',
  ],
  [
    'k3s.env',
    '{A: b, N: 3}',
    { server: { ...PLAIN, env: { A: 'b', N: '3' } } },
    'sets both environment variables for k3s on the servers',
  ],
  [
    'k3s.replace_args',
    'true',
    { server: { ...PLAIN, replaceArgs: true } },
    'turns on distribution.replace_args for the servers',
  ],
  [
    'k3s.replace_env',
    'yes',
    { server: { ...PLAIN, replaceEnv: true } },
    'turns on distribution.replace_env for the servers',
  ],
  ['k3s.embedded_registry', 'true', { registry: true }],
  ['k3s-agent.enabled', 'true', {}],
  ['k3s-agent.args', '[--x]', IGNORED, 'is ignored with a warning if k3s-agent.enabled is not set'],
  ['k3s-agent.env', '{A: b}', IGNORED, 'is ignored with a warning if k3s-agent.enabled is not set'],
  ['k3s-agent.replace_args', 'true', {}, 'has no effect if k3s-agent.enabled is not set'],
  ['k3s-agent.replace_env', 'true', {}, 'has no effect if k3s-agent.enabled is not set'],
  ['kubevip.eip', '192.0.2.1', { address: '192.0.2.1' }],
  ['kubevip.eip', '"FD00:0::10"', { address: 'fd00::10' }],
  ['kubevip.enable', 'true', IGNORED, 'is ignored with a warning if kubevip.eip is not set'],
  ['kubevip.static_pod', 'true', {}],
  ['kubevip.interface', 'eth0', {}],
  ['kubevip.manifest_url', 'https://example.org', IGNORED],
  ['kubevip.args', '[--x]', IGNORED],
  ['kubevip.version', 'v1.2.3', {}],
  ['kubevip.image', 'example.org/kube-vip', {}],
]

const SETTING_LABELS: Readonly<Record<string, string>> = {
  network: 'the network name',
  expect: 'the expected machine count',
  servers: 'the server count',
  vpnMode: 'vpn.mode',
  dht: 'peer discovery through the DHT',
  names: 'name resolution for mesh addresses',
  address: 'the shared address',
  registry: 'k3s’ embedded registry mirror',
}

/** Describes the expected result of a case, for its title. */
function describeEffect({ warns, ...settings }: Readonly<Record<string, unknown>>): string {
  const changes = Object.entries(settings).map(([name, value]) =>
    typeof value === 'boolean'
      ? `turns ${value ? 'on' : 'off'} ${SETTING_LABELS[name] ?? name}`
      : `sets ${SETTING_LABELS[name] ?? name} to ${JSON.stringify(value)}`,
  )
  if (changes.length > 0)
    return `${changes.join(' and ')}${warns === undefined ? '' : ', and causes a warning'}`
  return warns === undefined ? 'changes no muster setting and causes no warning' : 'is ignored with a warning'
}

describe('translating a Kairos cloud-config into muster settings', () => {
  it.each(
    CASES.map(([key, value, what, label]) => [key, value, label ?? describeEffect(what), what] as const),
  )('`%s: %s` %s', (key, value, _result, what) => {
    expect(effect(key, value)).toEqual(what)
  })

  it('is covered by a test case for every Kairos key that muster recognises', () => {
    expect([...new Set(CASES.map(([key]) => key))].sort()).toEqual(KAIROS_TABLE.map(({ key }) => key).sort())
  })

  it.each([
    [
      'p2p.minimum_nodes is not a number',
      'p2p.minimum_nodes',
      'many',
      'must be a whole number from 1 to 512, not "many"',
    ],
    [
      'p2p.role is not master, worker or none',
      'p2p.role',
      'king',
      'must be master, worker or none, not "king"',
    ],
    ['p2p.disable_dht is not a boolean', 'p2p.disable_dht', '[1]', 'must be true or false, not a list'],
    [
      'p2p.auto.ha.master_nodes is negative',
      'p2p.auto.ha.master_nodes',
      '-1',
      'must be a whole number from 0 to 64, not -1',
    ],
    ['p2p.vpn is not a map', 'p2p.vpn', 'off', 'this block must be a map of settings, not "off"'],
    ['p2p.network_token is a list', 'p2p.network_token', '[a]', 'must be a token, not a list'],
    ['`kubevip` is not a map', 'kubevip', 'on', 'this block must be a map of settings, not "on"'],
    [
      'kubevip.eip is not an IP address',
      'kubevip.eip',
      'vip.example',
      'must be an IP address, not "vip.example"',
    ],
    [
      'p2p.auto.ha.external_db has no URL scheme',
      'p2p.auto.ha.external_db',
      'db',
      'must begin with mysql://, postgres://, nats://, https:// or http:// (etcd)',
    ],
    ['k3s.args is not a list', 'k3s.args', '--x', 'must be a list of arguments, not "--x"'],
    [
      'an item of k3s.args has an unclosed quote',
      'k3s.args',
      `['--kubelet-arg="a']`,
      'has an unclosed quote',
    ],
    [
      'K3S_DATASTORE_ENDPOINT in k3s.env has no URL scheme',
      'k3s.env',
      '{K3S_DATASTORE_ENDPOINT: db}',
      'must begin with mysql://, postgres://, nats://, https:// or http:// (etcd)',
    ],
  ])('reports an error if %s', (_label, key, value, message) => {
    const [error] = errorsOf([write(withKey(key, value))])
    expect(error).toMatchObject({ key, message, line: key.startsWith('p2p') ? 2 : 3 })
  })
})

describe('reading a Kairos cloud-config with a `p2p:` block', () => {
  it('defaults to a cluster of two machines with one server if the block sets only network_token', () => {
    const { settings, warnings } = readText(`p2p: {network_token: ${EDGEVPN}}\n${KIND}`)
    expect(settings).toMatchObject({ network: 'kairos', expect: 2, cluster: { servers: 1 } })
    expect(warnings.map(({ code }) => code)).toEqual(['config.edgevpn-token', 'config.minimum-nodes'])
  })

  it('configures one server if auto.ha.enable is false, even if auto.ha.master_nodes is 2', () => {
    const { settings } = readText(
      `p2p: {network_token: ${EDGEVPN}, minimum_nodes: 3, auto: {ha: {enable: false, master_nodes: 2}}}\n${KIND}`,
    )
    expect(settings.cluster.servers).toBe(1)
  })

  it('prefers the values of the `muster:` block, and uses the p2p values for settings that the `muster:` block omits', () => {
    const { settings, discovery } = readText(
      [
        `p2p: {network_token: ${EDGEVPN}, network_id: prod, minimum_nodes: 3, role: master, disable_dht: true, vpn: {create: false}}`,
        `muster: {token: ${TOKEN}, servers: 3, vpn: {mode: wireguard}, discovery: {dht: true}}`,
      ].join('\n'),
    )
    expect(settings).toMatchObject({
      network: 'shop-12',
      expect: 3,
      serverPreference: 'prefer',
      cluster: { servers: 3, vpnMode: 'wireguard' },
    })
    expect(discovery.dht).toBe(true)
  })

  it('selects k3s with default settings if there is no `muster:` block', () => {
    const { settings } = readText(`p2p: {network_token: ${EDGEVPN}}`)
    expect(settings.cluster).toMatchObject({ distribution: 'k3s', k3s: defaultKubernetesSettings() })
  })

  it('fails if no network token is configured', () => {
    expect(errorsOf([write(`p2p: {minimum_nodes: 3}\n${KIND}`)]).map(short)).toEqual([
      errorAt('- muster.token', 'missing', 'token_file'),
    ])
  })

  it('fails if minimum_nodes or network_id contradicts the cluster size or network name encoded in a muster token', () => {
    const text = (line: string): string => write(`p2p:\n  network_token: ${TOKEN}\n  ${line}\n${KIND}`)
    expect(errorsOf([text('minimum_nodes: 5')])[0]).toMatchObject({
      line: 4,
      key: 'p2p.minimum_nodes',
      message: expect.stringMatching(
        /^the initial number of machines is set to 5 here, but the token .* was created for 3 machines$/,
      ),
    })
    expect(errorsOf([text('network_id: prod')])[0]).toMatchObject({
      line: 4,
      key: 'p2p.network_id',
      message: expect.stringMatching(/differs .* shop-12$/),
    })
    expect(read([text('network_id: shop-12')]).settings.network).toBe('shop-12')
  })

  it('warns about a misspelt p2p key and suggests the correct spelling', () => {
    const { warnings } = readText(`p2p: {network_token: ${EDGEVPN}, minimum_nods: 3}\n${KIND}`)
    expect(warnings).toContainEqual(
      expect.objectContaining({
        code: 'config.ignored',
        message: expect.stringContaining('minimum_nods is not a Kairos key'),
        hint: 'did you mean p2p.minimum_nodes?',
      }),
    )
  })

  it('merges the p2p keys of several files, and uses the later file’s value if both set a key', () => {
    const files = testFiles()
    files.write('oem/1.yaml', `#cloud-config\np2p: {network_token: ${EDGEVPN}, minimum_nodes: 3}\n`)
    files.write('oem/2.yaml', `#cloud-config\np2p: {minimum_nodes: 4}\n${KIND}\n`)
    expect(read([], { root: files.directory }).settings.expect).toBe(4)
  })

  it('combines the k3s.args lists and the k3s.env maps of several files, as Kairos does', () => {
    const files = testFiles()
    const one = `#cloud-config\np2p: {network_token: ${EDGEVPN}}\nk3s: {args: [--x, --y], env: {A: 1, B: 2}}\n`
    const other = '#cloud-config\nk3s: {args: [--z, --x], env: {B: 3}}\n'
    const { settings } = read([files.write('1.yaml', one), files.write('2.yaml', other)])
    expect(settings.cluster.k3s?.server).toMatchObject({
      args: ['--x', '--y', '--z'],
      env: { A: '1', B: '3' },
    })
  })

  it('configures a cluster of three servers for Kairos’ high-availability example, where `master_nodes: 2` excludes the first server', () => {
    const { settings } = readText(
      `p2p: {network_token: ${EDGEVPN}, minimum_nodes: 2, auto: {ha: {enable: true, master_nodes: 2}}}`,
    )
    expect(settings).toMatchObject({ expect: 3, cluster: { servers: 3 } })
  })
})

describe('reading a cloud-config for a current Kairos release', () => {
  const p2p = (rest: string): NodeConfig => readText(`p2p: {network_token: ${EDGEVPN}, ${rest}}`)

  it('accepts p2p.auto.ha.enabled and kubevip.enabled as synonyms of the older `enable` keys', () => {
    const off = p2p('minimum_nodes: 3, auto: {ha: {enabled: false, master_nodes: 2}}')
    expect(off.settings.cluster.servers).toBe(1)
    expect(p2p('minimum_nodes: 5, auto: {ha: {enabled: true}}').settings.cluster.servers).toBe('auto')
    const disabled = readText(`p2p: {network_token: ${EDGEVPN}}\nkubevip: {eip: 192.0.2.1, enabled: false}`)
    expect(disabled.settings.cluster).not.toHaveProperty('address')
  })

  it('selects k0s only if a k0s block is enabled and no k3s block is enabled', () => {
    const kindOf = (...blocks: readonly string[]): string =>
      readText([`p2p: {network_token: ${EDGEVPN}}`, ...blocks].join('\n')).settings.cluster.distribution
    const on = (block: string): string => `${block}: {enabled: true}`
    expect(kindOf(on('k0s-worker'))).toBe('k0s')
    expect(kindOf(on('k0s'), on('k3s'))).toBe('k3s')
    expect(kindOf(on('k0s'), on('k3s-agent'))).toBe('k3s')
    expect(kindOf(on('k0s'), 'k3s: {enabled: false}')).toBe('k0s')
  })

  it('does not warn that discovery is limited to one LAN if p2p.dht_enabled is true and static peers are configured', () => {
    const { warnings } = readText(
      `p2p: {network_token: ${EDGEVPN}, dht_enabled: true}\nmuster: {discovery: {peers: [192.0.2.1]}}`,
    )
    expect(warnings.map(({ code }) => code)).not.toContain('config.one-lan')
  })

  it('suggests p2p.auto.ha in a warning if the file has the misplaced key p2p.ha', () => {
    expect(p2p('ha: {master_nodes: 2}').warnings).toContainEqual(
      expect.objectContaining({ hint: 'did you mean p2p.auto.ha?' }),
    )
  })
})

describe('translating the Kubernetes settings of a Kairos cloud-config', () => {
  const p2p = `p2p: {network_token: ${EDGEVPN}}`

  it('applies the arguments and environment of an enabled `k3s-agent:` block to agents, but not to servers', () => {
    const { settings } = readText(
      `${p2p}\nk3s-agent: {enabled: true, args: [--x], env: {A: b}, replace_args: true, replace_env: true}`,
    )
    expect(settings.cluster.k3s).toMatchObject({
      server: PLAIN,
      agent: { args: ['--x'], env: { A: 'b' }, replaceArgs: true, replaceEnv: true },
    })
  })

  it('warns and ignores the `k3s-agent:` block if k3s-agent.enabled is not set', () => {
    const { settings, warnings } = readText(`${p2p}\nk3s-agent: {env: {K3S_NODE_NAME: foo}, args: --x}`)
    expect(settings.cluster.k3s).toEqual(defaultKubernetesSettings())
    expect(warnings.filter(({ code }) => code === 'config.ignored')).toHaveLength(2)
  })

  it('uses kubevip.eip as the shared address, unless the `muster:` block sets an address or configures kube-vip', () => {
    const kubevip = 'kubevip: {eip: 192.0.2.1, static_pod: true, interface: eth0}'
    const { cluster } = readText(`${p2p}\n${kubevip}`).settings
    expect(cluster).toMatchObject({ address: '192.0.2.1', k3s: { kubevip: null } })
    const own = readText(`${p2p}\n${kubevip}\nmuster: {address: 192.0.2.7}`)
    expect(own.settings.cluster.address).toBe('192.0.2.7')
    const asked = readText(`${p2p}\n${kubevip}\nmuster: {distribution: {kubevip: {version: v0.9.0}}}`)
    expect(asked.settings.cluster.k3s?.kubevip).toMatchObject({ eip: '192.0.2.1', mode: 'static-pod' })
    expect(asked.settings.cluster).not.toHaveProperty('address')
  })

  it('prefers the `muster:` block if a setting appears both there and in `p2p:`, `k3s:` or `kubevip:`', () => {
    const { settings, k3s } = readText(
      [
        `p2p: {network_token: ${EDGEVPN}, role: worker, auto: {ha: {external_db: "postgres://theirs"}}}`,
        'k3s: {args: [--theirs], env: {THEIRS: "1"}, embedded_registry: true}',
        'kubevip: {eip: 192.0.2.1, interface: eth0}',
        'muster: {role: auto, distribution: {args: [--ours], registry: false, kubevip: {interface: eth1}, external_db: "postgres://ours"}}',
      ].join('\n'),
    )
    expect(settings.serverPreference).toBe('neutral')
    expect(settings.cluster.k3s).toMatchObject({
      server: { args: ['--ours'], env: { THEIRS: '1' } },
      registry: false,
      kubevip: { eip: '192.0.2.1', interface: 'eth1' },
    })
    expect(k3s.externalDb?.current?.reveal()).toBe('postgres://ours')
  })

  it('ignores the `k3s:` block, but still uses kubevip.eip as the shared address, if distribution.kind is etcd', () => {
    const { settings, warnings } = readText(
      `${p2p}\nk3s: {args: [--x]}\nkubevip: {eip: 192.0.2.1, enable: true}\nmuster: {distribution: {kind: etcd}}`,
    )
    expect(settings.cluster).toMatchObject({ distribution: 'etcd', k3s: null })
    const ignored = warnings.filter(({ code }) => code === 'config.ignored').map(({ message }) => message)
    expect(ignored).toHaveLength(1)
    expect(settings.cluster.address).toBe('192.0.2.1')
    for (const message of ignored) expect(message).toContain('because distribution.kind is etcd')
  })

  it('selects k0s if k0s.enabled is true, unless the `muster:` block selects another distribution', () => {
    const asked = readText(`${p2p}\nk0s: {enabled: true}\nk3s: {args: [--x]}`)
    expect(asked.settings.cluster).toMatchObject({ distribution: 'k0s', k3s: { server: { args: [] } } })
    expect(asked.warnings.map(({ message }) => message).join()).toContain('because distribution.kind is k0s')
    expect(readText(`${p2p}\nk0s: {enabled: true}\n${KIND}`).settings.cluster.distribution).toBe('k3s')
  })
})

describe('an EdgeVPN token (base64-encoded YAML, as used by Kairos)', () => {
  const idOf = (yaml: string, id = 'prod'): string =>
    readText(`p2p: {network_token: ${Buffer.from(yaml).toString('base64')}, network_id: ${id}}\n${KIND}`)
      .settings.networkId

  it('yields the same network ID if only the token’s non-secret fields change', () => {
    const flow = EDGEVPN_YAML.replaceAll('9223372036854775807', '360').replace(
      'max_message_size: 20971520\n',
      '',
    )
    expect(idOf(flow)).toBe(idOf(EDGEVPN_YAML))
  })

  it.each([
    ['otp.dht.key', 'key: a'],
    ['otp.crypto.key', 'key: A'],
    ['room', 'room: '],
    ['rendezvous', 'rendezvous: '],
    ['mdns', 'mdns: '],
  ])('yields a different network ID if the token’s secret field `%s` changes', (_label, part) => {
    expect(EDGEVPN_YAML).toContain(part)
    expect(idOf(EDGEVPN_YAML.replace(part, `${part}x`))).not.toBe(idOf(EDGEVPN_YAML))
  })

  it('yields a different network ID for each value of p2p.network_id, even for similar values such as prod-1 and prod_1', () => {
    expect(new Set(['prod-1', 'prod_1', 'Prod.1', 'test'].map((id) => idOf(EDGEVPN_YAML, id))).size).toBe(4)
  })

  it('is accepted if its YAML has only the `room` and `rendezvous` fields', () => {
    expect(idOf('room: aaaaaaaaaaaaaaaaaaaaaaaa\nrendezvous: bbbbbbbbbbbbbbbbbbbb\n')).toMatch(
      /^[0-9a-f]{64}$/,
    )
  })

  it('causes the warning config.weak-token if its secrets are very short or copied from Kairos’ documentation', () => {
    const weak = Buffer.from(
      '{otp: {dht: {interval: 360, key: a, length: 43}}, room: r, rendezvous: z}',
    ).toString('base64')
    // Users often copy this key from Kairos' documentation.
    const documented = Buffer.from(
      EDGEVPN_YAML.replace(/key: \w+/, 'key: kdtkhcml0uI3hsUAT1zTcPvh8AnY346Tlrw6IUFe1aJ'),
    ).toString('base64')
    for (const token of [weak, documented]) {
      const { warnings } = readText(`p2p: {network_token: ${token}}\n${KIND}`)
      expect(warnings.map(({ code }) => code)).toContain('config.weak-token')
    }
  })

  it('is rejected if the decoded text is not an EdgeVPN configuration', () => {
    for (const text of ['{}', 'hello', 'room: a', '[1, 2]', ': :']) {
      const token = Buffer.from(text).toString('base64')
      expect(() => readText(`p2p: {network_token: "${token}"}\n${KIND}`)).toThrow(ConfigError)
    }
  })
})
