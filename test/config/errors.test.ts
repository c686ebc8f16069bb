import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { afterAll, describe, expect, it } from 'vitest'
import { ConfigError } from '../../src/config.ts'
import { errorAt, errorsOf, makeFiles, muster, read, short, TOKEN, tokenFor } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const errorsIn = (text: string | Uint8Array): readonly string[] =>
  errorsOf([files.write('muster.yaml', text)]).map(short)

const hintIn = (text: string): string | undefined => errorsOf([files.write('muster.yaml', text)])[0]?.hint

describe('a configuration error', () => {
  it('is shown as file, line, key and message, with a hint below', () => {
    const file = files.write('shown.yaml', muster('servers: 2'))
    expect(() => read([file])).toThrow(
      `${file}:4: muster.servers: must be auto, 1, 3, 5 or 7, not 2\n  hint: `,
    )
  })

  it('is reported for every invalid setting in every file, not only for the first', () => {
    const first = files.write(
      'first.yaml',
      muster('servers: 2', 'vpn: {mode: tunnel, prot: 1}', 'expect: none'),
    )
    const second = files.write('second.yaml', 'muster:\n  settle: soon\n  listne: []\n')
    expect(errorsOf([first, second]).map(short)).toEqual([
      errorAt('4 muster.servers', 'auto, 1, 3, 5 or 7', '2'),
      errorAt('5 muster.vpn.mode', 'wireguard', 'none', 'tunnel'),
      '5 muster.vpn.prot: unknown key',
      errorAt('6 muster.expect', '1', '512', 'none'),
      errorAt('2 muster.settle', 'duration', 'soon'),
      '3 muster.listne: unknown key',
    ])
  })

  it('gives the line number of the invalid item if the setting is a list', () => {
    expect(errorsIn(muster('discovery:', '  peers:', '    - 10.0.0.1', '    - 10.0.0.300'))).toEqual([
      errorAt('7 muster.discovery.peers.1', 'address', '10.0.0.300'),
    ])
  })

  it('points to the line where an invalid value is defined, not to the YAML alias that uses the value', () => {
    const text = `#cloud-config\nbase: &base\n  vpn:\n    mode: tunnel\nmuster: *base\n`
    expect(errorsIn(text)).toContain('4 muster.vpn.mode: must be wireguard or none, not "tunnel"')
  })

  it('has a hint with the path of the reference file that explains every configuration key', () => {
    const [path = ''] = hintIn(muster('expect: three'))?.split(' explains every key') ?? []
    expect(readFileSync(path, 'utf8')).toContain('expect: 3')
  })

  it('is thrown as a ConfigError with the code MUSTER_E_CONFIG', () => {
    const file = files.write('coded.yaml', 'muster: 1\n')
    expect(() => read([file])).toThrow(ConfigError)
    expect(() => read([file])).toThrow(expect.objectContaining({ code: 'MUSTER_E_CONFIG' }))
  })
})

describe('an unknown configuration key', () => {
  it.each([
    ['serves: 3', 'did you mean muster.servers?'],
    ['cidr: 10.9.0.0/16', 'did you mean muster.vpn.cidr?'],
    ['vpn: {port_number: 1}', 'known keys here: mode, cidr, interface, port, names'],
    ['vpn: {prot: 1}', 'did you mean muster.vpn.port?'],
    ['discovery: {peer: []}', 'did you mean muster.discovery.peers?'],
    ['discovery: {stun: []}', 'known keys here: mdns, dht, peers, rendezvous, rendezvous_protocol'],
    ['tokenfile: x', 'did you mean muster.token_file?'],
    ['k3s: {version: v1.33.10+k3s1}', 'did you mean muster.distribution?'],
    ['name: rack-1', 'muster uses the machine’s host name: leave this out'],
    ['vpn: {on: true}', 'known keys here: mode, cidr, interface, port, names'],
  ])('makes the line `%s` fail validation with the hint "%s"', (line, hint) => {
    expect(hintIn(muster(line))).toBe(hint)
  })

  it.each(['image', 'packages', 'users'])(
    'produces a hint to add the #cloud-config header if the file has the top-level key `%s` but no header',
    (key) => {
      expect(hintIn(`${key}: []\n${muster()}`)).toMatch(
        /^a file with .* must begin with the line #cloud-config$/,
      )
    },
  )

  it('is rejected if the key is outside the `muster:` block of a file without the #cloud-config header', () => {
    expect(errorsIn(`token: ${TOKEN}\n${muster()}`)).toEqual([
      errorAt('1 token', 'outside the `muster:` block'),
    ])
    expect(hintIn(`p2p: {}\n${muster()}`)).toMatch(/Kairos.*#cloud-config$/)
  })

  it('is ignored if the key is outside the `muster:` block of a cloud-config', () => {
    const file = files.write('cloud.yaml', `#cloud-config\nusers: [{name: a}]\nusers: twice\n${muster()}`)
    expect(read([file]).settings.expect).toBe(3)
  })
})

describe('configuration validation', () => {
  it.each([
    ['`expect` below 1', 'expect: 0', '4 muster.expect: must be a whole number from 1 to 512, not 0'],
    [
      'a fraction in `expect`',
      'expect: 2.5',
      '4 muster.expect: must be a whole number from 1 to 512, not 2.5',
    ],
    [
      'a word instead of a number in `expect`',
      'expect: three',
      '4 muster.expect: must be a whole number from 1 to 512, not "three"',
    ],
    [
      '"none" as the number of `servers`',
      'servers: none',
      errorAt('4 muster.servers', 'auto, 1, 3, 5 or 7', 'none'),
    ],
    [
      'an unknown `admission` mode',
      'admission: closed',
      '4 muster.admission: must be open or approve, not "closed"',
    ],
    ['an unknown `promote` mode', 'promote: all', '4 muster.promote: must be founders or any, not "all"'],
    [
      'a `replace_after` duration without a unit',
      'replace_after: 3',
      '4 muster.replace_after: must be a duration such as 10s, 2m or 1h30m, or never, not 3',
    ],
    [
      'a `replace_after` duration above 720h',
      'replace_after: 721h',
      '4 muster.replace_after: must be a duration from 0s to 720h, not "721h"',
    ],
    [
      'an `operators` item that is not a public key',
      'operators: [me]',
      '4 muster.operators.0: is not an operator’s public key, which begins with 12D3KooW: see `muster operator new`',
    ],
    ['an unsupported `role`', 'role: server', '4 muster.role: must be auto or agent, not "server"'],
    [
      '`max_nodes` above 4096',
      'max_nodes: 5000',
      '4 muster.max_nodes: must be a whole number from 1 to 4096, not 5000',
    ],
    ['a scalar `vpn` block', 'vpn: wireguard', '4 muster.vpn: must be a map of settings, not "wireguard"'],
    [
      'a space in `vpn.interface`',
      'vpn: {interface: "a b"}',
      '4 muster.vpn.interface: must be an interface name of 1 to 15 letters, digits, _, . and -, not "a b"',
    ],
    ['0 as `vpn.port`', 'vpn: {port: 0}', '4 muster.vpn.port: must be a whole number from 1 to 65535, not 0'],
    [
      'a `vpn.cidr` with host bits set',
      'vpn: {cidr: 10.86.3.0/16}',
      '4 muster.vpn.cidr: must begin with its network address: 10.86.0.0/16',
    ],
    [
      'a `discovery.mdns` value that is not a boolean',
      'discovery: {mdns: perhaps}',
      '4 muster.discovery.mdns: must be true or false, not "perhaps"',
    ],
    [
      'a `discovery.peers` value that is not a list',
      'discovery: {peers: 10.0.0.1}',
      '4 muster.discovery.peers: must be a list of addresses, not "10.0.0.1": write it in [ ], with commas between the items',
    ],
    [
      'an `operators` value that is not a list',
      'operators: 12D3KooWLPwjdiBPdzh6tbB21ZBoCxPfxhzf64Thaaz1ZHTBrj9R',
      '4 muster.operators: must be a list of public keys, not a string of 52 characters: write it in [ ], with commas between the items',
    ],
    [
      'a rendezvous address without a peer ID',
      'discovery: {rendezvous: [/ip4/192.0.2.7/tcp/4001]}',
      '4 muster.discovery.rendezvous.0: is not a multiaddr with a peer ID: "/ip4/192.0.2.7/tcp/4001"',
    ],
    [
      'a rendezvous address that uses QUIC instead of TCP',
      'discovery: {rendezvous: [/ip4/192.0.2.7/udp/4001/quic-v1/p2p/QmaCpDMGvV2BGHeYERUEnRQAwe3N8SzbUtfsmvsqQLuvuJ]}',
      '4 muster.discovery.rendezvous.0: uses ip4/udp/quic-v1, but muster connects only over TCP',
    ],
    [
      'an empty `founders` list',
      'founders: []',
      '4 muster.founders: is empty, so no machine could form the cluster',
    ],
    [
      'a `founders` item that is not a node ID',
      'founders: [me]',
      '4 muster.founders.0: is not a node ID, which begins with 12D3KooW: see self.id in `muster status --json`',
    ],
    [
      'a `server_preference` other than prefer, neutral or avoid',
      'server_preference: always',
      '4 muster.server_preference: must be prefer, neutral or avoid, not "always"',
    ],
    [
      'a `settle` duration without a unit',
      'settle: 10',
      '4 muster.settle: must be a duration such as 10s, 2m or 1h30m, not 10',
    ],
    ['`settle` above 60m', 'settle: 61m', '4 muster.settle: must be a duration from 0s to 60m, not "61m"'],
    ['an empty `listen` list', 'listen: []', '4 muster.listen: has no address to listen on'],
    [
      'a host name instead of an IP address in `listen`',
      'listen: [node-1]',
      '4 muster.listen.0: must be an IP address of this machine, not "node-1"',
    ],
    ['a relative path in `state`', 'state: muster', '4 muster.state: must be an absolute path'],
    [
      'a `socket` path longer than 107 bytes',
      `socket: /${'s'.repeat(120)}`,
      '4 muster.socket: must not be longer than 107 bytes',
    ],
    [
      'an unescaped percent sign in the `backups.s3` URL',
      'backups: {s3: "https://s3.example.org/100%"}',
      '4 muster.backups.s3: is not the URL of a bucket: write https://HOST/BUCKET or https://HOST/BUCKET/PREFIX, and any % in it as %25',
    ],
    [
      'a link-local host in the `backups.s3` URL',
      'backups: {s3: "http://[fe80::1]/backups"}',
      '4 muster.backups.s3: has a link-local host: such addresses belong to services of the machine or the cloud, not to S3',
    ],
    [
      '`max_nodes` without a value',
      'max_nodes:',
      '4 muster.max_nodes: has no value: it must be a whole number from 1 to 4096',
    ],
  ])('rejects %s', (_, line, error) => {
    expect(errorsIn(muster(line))).toEqual([error])
  })

  it('rejects server_preference: prefer together with role: agent', () => {
    expect(errorsIn(muster('role: agent', 'server_preference: prefer'))).toEqual([
      expect.stringMatching(
        /^5 muster.server_preference: the server preference is prefer, but .*:4: muster.role specifies that/,
      ),
    ])
  })

  it('rejects a mesh CIDR, `max_nodes` value or `founders` list that is too small for the expected number of machines', () => {
    expect(errorsIn(muster('vpn: {cidr: 10.86.0.0/24}', 'max_nodes: 300'))).toEqual([
      errorAt('5 muster.max_nodes', '300', '10.86.0.0/24', '254'),
    ])
    expect(errorsIn(muster('max_nodes: 2'))).toEqual([errorAt('4 muster.max_nodes', '2 nodes', '3 machines')])
    expect(errorsIn(muster('founders: [12D3KooWLPwjdiBPdzh6tbB21ZBoCxPfxhzf64Thaaz1ZHTBrj9R]'))).toEqual([
      errorAt('4 muster.founders', 'only 1', '3 machines', 'at least 3'),
    ])
    const large = muster('vpn: {cidr: 10.86.0.0/24}').replace(TOKEN, tokenFor(300))
    expect(errorsIn(large)).toEqual([errorAt('4 muster.vpn.cidr', '254 nodes', '300 machines')])
  })
})

describe('the configuration key distribution.kind', () => {
  const without = `muster:\n  token: ${TOKEN}\n`

  it('defaults to k3s', () => {
    const kinds = [without, `${without}  distribution: {}\n`, `${without}  distribution:\n`].map(
      (text) => read([files.write('muster.yaml', text)]).settings.cluster.distribution,
    )
    expect(kinds).toEqual(['k3s', 'k3s', 'k3s'])
  })

  it('is rejected with a list of the valid values if set to the unknown value "k8s"', () => {
    expect(errorsIn(`${without}  distribution: {kind: k8s}\n`)).toEqual([
      errorAt('3 muster.distribution.kind', 'k3s', 'k0s', 'etcd', 'none', 'k8s'),
    ])
  })

  it.each(['etcd', 'none'])('cannot be "%s" if distribution.version or distribution.args is set', (kind) => {
    const text = (line: string): string => `${without}  distribution: {kind: ${kind}${line}}\n`
    expect(errorsIn(text(', version: v1.33.10+k3s1, args: []'))).toEqual([
      errorAt('3 muster.distribution.version', `kind is ${kind}`),
      errorAt('3 muster.distribution.args', `kind is ${kind}`),
    ])
    expect(errorsIn(`${text('')}  vpn: {cidr: 10.43.0.0/16}\n`)).toEqual([
      errorAt('4 muster.vpn.cidr', 'overlaps', '10.43.0.0/16', 'services', '10.86.0.0/16'),
    ])
  })
})

describe('loading the configuration', () => {
  it('fails with "does not exist" if an explicitly named file is missing', () => {
    expect(errorsOf([files.path('missing.yaml')])).toEqual([
      expect.objectContaining({ file: files.path('missing.yaml'), message: 'does not exist' }),
    ])
  })

  it('fails with "is not a regular file" if the path is a directory, a FIFO or a device', () => {
    mkdirSync(files.path('directory'))
    execFileSync('mkfifo', [files.path('pipe')])
    for (const name of ['directory', 'pipe']) {
      expect(errorsOf([files.path(name)]).map(short)).toEqual(['- -: is not a regular file'])
    }
    expect(errorsOf(['/dev/zero']).map(short)).toEqual(['- -: is not a regular file'])
  })

  it.each([
    ['no content', '', '- -: is empty'],
    ['only comments', '# nothing\n', '- -: is empty'],
    ['a YAML list at the top level', '- muster\n', '1 -: is not a map of settings'],
    ['two YAML documents', `${muster()}---\n${muster()}`, '4 -: contains more than one YAML document'],
    ['invalid UTF-8', new Uint8Array([0x6d, 0xff, 0xfe, 0x00]), '- -: is not UTF-8 text'],
    ['a size above 1 MiB', `${muster()}# ${'x'.repeat(1_048_576)}`, '- -: has more than 1048576 bytes'],
    ['an unclosed bracket', 'muster: {vpn: {mode: none}\n', '2 -: is not valid YAML here'],
    ['tab indentation', 'muster:\n\ttoken: x\n', '2 -: is not valid YAML here'],
    ['no muster block', '#cloud-config\nusers: []\n', '- -: there is no `muster:` block in this file'],
    [
      '`muster:` misspelt as `mustr:`',
      '#cloud-config\nmustr: {}\n',
      '2 mustr: there is no `muster:` block in this file',
    ],
    ['a muster block that is not a map', 'muster: [1]\n', '1 muster: must be a map of settings, not a list'],
    [
      'an undefined YAML alias',
      'muster: *gone\n',
      '1 muster: cannot be read: it is nested too deeply, or uses a YAML anchor that is undefined or referenced more than 10000 times',
    ],
  ])('rejects a file with %s', (_what, text, error) => {
    const [found] = errorsIn(text)
    expect(found?.startsWith(error)).toBe(true)
  })

  it('rejects a duplicate key, and reports the line of the second occurrence', () => {
    expect(errorsIn(muster('vpn:', '  mode: none', '  mode: wireguard'))).toEqual([
      errorAt('6 muster.vpn.mode', 'twice'),
    ])
    expect(errorsIn(`${muster()}muster: {}\n`)).toEqual([errorAt('4 muster', 'twice')])
  })

  it('does not hit the limit on YAML aliases if a file references one anchor 4,096 times', () => {
    const text = `${muster()}  nonsense: [&dns {a: b}, ${'*dns, '.repeat(4_096)}]\n`
    expect(errorsIn(text)).toEqual([expect.stringContaining('muster.nonsense: unknown key')])
  })

  it('rejects a file whose YAML aliases expand exponentially', () => {
    const levels = Array.from({ length: 12 }, (_, n) => `  l${n + 1}: &l${n + 1} [${`*l${n}, `.repeat(10)}]`)
    const text = ['muster:', '  l0: &l0 [x]', ...levels].join('\n')
    expect(errorsIn(text)).toEqual([errorAt('1 muster', 'YAML anchor', '10000')])
  })

  it.each([
    ['nests lists 200,000 levels deep', `muster: ${'['.repeat(200_000)}`, '1 -: is nested too deeply'],
    [
      'repeats a key 50,000 times',
      `muster:\n${'  servers: 3\n'.repeat(50_000)}`,
      '1003 -: repeats keys more than',
    ],
  ])('rejects a file that %s', (_, text, error) => {
    expect(errorsIn(text)).toEqual([expect.stringContaining(error)])
  })

  it('reports only the first 20 duplicate keys', () => {
    expect(errorsIn(`muster:\n${'  servers: 3\n'.repeat(900)}`)).toHaveLength(20)
  })

  it('reports only one error for a file with invalid YAML, and still validates the other files', () => {
    const broken = files.write('broken.yaml', 'muster: {')
    const other = files.write('other.yaml', 'muster: {servers: 2}\n')
    expect(errorsOf([broken, other]).map(({ file }) => file)).toEqual([broken, other])
  })
})
