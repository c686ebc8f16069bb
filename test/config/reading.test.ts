import { describe, expect, it } from 'vitest'
import { ConfigError, printableConfig } from '../../src/config.ts'
import { encodeToken, parseToken, pinToken } from '../../src/core/base/token.ts'
import {
  EDGEVPN,
  errorAt,
  errorsOf,
  muster,
  read,
  short,
  TOKEN,
  testFiles,
  tokenFor,
} from './config-files.ts'

describe('reading a single configuration file', () => {
  it('takes the cluster size and network name from the network token, and uses defaults for the unset keys', () => {
    const config = read([testFiles().write('muster.yaml', muster())])
    expect(config.settings).toEqual({
      network: 'shop-12',
      networkId: expect.stringMatching(/^[0-9a-f]{64}$/),
      expect: 3,
      pin: null,
      settleMs: 10_000,
      founders: null,
      serverPreference: 'neutral',
      allowEphemeral: false,
      cluster: {
        servers: 'auto',
        admission: 'open',
        maxNodes: 1_000,
        vpnMode: 'wireguard',
        vpnCidr: '10.86.0.0/16',
        distribution: 'etcd',
        k3s: null,
        promote: 'founders',
        replaceAfterMs: 900_000,
        operators: [],
      },
    })
    expect(config).toMatchObject({
      stateDirectory: '/var/lib/muster',
      socketPath: '/run/muster.sock',
      interfaceName: 'muster0',
      listen: ['0.0.0.0', '::'],
      meshPort: 51_871,
      discovery: {
        mdns: true,
        dht: true,
        peers: [],
        rendezvous: [],
        rendezvousProtocol: '/ipfs/kad/1.0.0',
      },
      warnings: [],
    })
  })

  it('enables the remote API only if the `remote` key is set', () => {
    const remoteOf = (...more: string[]) => read([testFiles().write('muster.yaml', muster(...more))]).remote
    expect(remoteOf()).toMatchObject({ port: 0 })
    expect(remoteOf('remote: {}')).toEqual({ port: 7948, listen: ['0.0.0.0', '::'], rendezvous: [] })
    expect(remoteOf('remote: {port: 443, listen: [192.0.2.1]}')).toEqual({
      port: 443,
      listen: ['192.0.2.1'],
      rendezvous: [],
    })
    const discovery = '/ip4/192.0.2.7/tcp/4001/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8'
    expect(remoteOf('remote: {}', `discovery: {rendezvous: [${discovery}]}`).rendezvous).toEqual([])
    expect(remoteOf('remote: {rendezvous: [a.example]}').rendezvous).toEqual([
      { host: 'a.example', port: 4002 },
    ])
    expect(() => remoteOf(`remote: {rendezvous: [${discovery}]}`)).toThrow('must be HOST or HOST:PORT')
    expect(remoteOf('remote: {port: 0}')).toMatchObject({ port: 0 })
  })

  it('restricts the machine to one cluster if the network token contains that cluster’s ID', () => {
    const genesis = 'a'.repeat(64)
    const pinned = encodeToken(pinToken(parseToken(TOKEN), genesis))
    const file = testFiles().write('muster.yaml', muster().replace(TOKEN, pinned))
    expect(read([file]).settings.pin).toBe(genesis)
  })

  it('lowers the default of max_nodes to 254 if the mesh CIDR is a /24', () => {
    const file = testFiles().write('muster.yaml', muster('vpn: {cidr: 192.168.77.0/24}'))
    expect(read([file]).settings.cluster.maxNodes).toBe(254)
  })
})

describe('several configuration files', () => {
  it('are merged key by key, and a value or list in a later file replaces the one in an earlier file', () => {
    const files = testFiles()
    const first = files.write(
      '1.yaml',
      muster('vpn: {mode: none, port: 1}', 'discovery: {peers: [10.0.0.1, 10.0.0.2]}'),
    )
    const second = files.write(
      '2.yaml',
      'muster: {vpn: {port: 2}, discovery: {peers: [10.0.0.3], mdns: false}}',
    )
    const config = read([first, second])
    expect(config.meshPort).toBe(2)
    expect(config.settings.cluster.vpnMode).toBe('none')
    expect(config.discovery).toMatchObject({ mdns: false, dht: true, peers: ['10.0.0.3'] })
    expect(config.sources).toEqual([first, second])
  })

  it.each([
    ['token', `token: ${tokenFor(3, 'other')}`],
    ['expect', 'expect: 4'],
    ['token_file', 'token_file: /other'],
  ])('are rejected if they have different values for `%s`', (key, line) => {
    const files = testFiles()
    const first = files.write('1.yaml', muster('expect: 3', 'token_file: token'))
    const second = files.write('2.yaml', `muster:\n  ${line}\n`)
    expect(errorsOf([first, second])).toContainEqual(
      expect.objectContaining({
        file: second,
        line: 2,
        key: `muster.${key}`,
        message: expect.stringMatching(/^differs from .*1\.yaml:/),
      }),
    )
  })

  it('are accepted together if each file sets the same network token', () => {
    const files = testFiles()
    expect(read([files.write('1.yaml', muster()), files.write('2.yaml', muster())]).settings.expect).toBe(3)
  })
})

describe('the `expect` setting (the expected number of machines)', () => {
  it('is accepted if it equals the cluster size encoded in the token', () => {
    expect(read([testFiles().write('muster.yaml', muster('expect: 3'))]).settings.expect).toBe(3)
  })

  it('makes bootstrap wait 30 s by default for other machines to appear if `expect` is 1', () => {
    const files = testFiles()
    const token = `muster: {token: ${tokenFor(1)}, distribution: {kind: etcd}}`
    expect(read([files.write('alone.yaml', token)]).settings.settleMs).toBe(30_000)
    const rendezvousAddress = `/ip4/192.0.2.7/tcp/4001/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8`
    const withRendezvous = `${token.slice(0, -1)}, discovery: {rendezvous: [${rendezvousAddress}]}}`
    expect(read([files.write('alone.yaml', withRendezvous)]).settings.settleMs).toBe(180_000)
    expect(read([files.write('alone.yaml', `${token.slice(0, -1)}, settle: 2s}`)]).settings.settleMs).toBe(
      2_000,
    )
  })

  it('is rejected if its value differs from the cluster size encoded in the token, and the error names both numbers', () => {
    const file = testFiles().write('muster.yaml', muster('expect: 5'))
    expect(errorsOf([file]).map(short)).toEqual([
      errorAt('4 muster.expect', '5', `${file}:2: muster.token`, '3 machines'),
    ])
  })

  it.each([
    ['muster', tokenFor(null)],
    ['EdgeVPN', EDGEVPN],
  ])('is required if the %s-format network token does not encode a cluster size', (_whose, token) => {
    const files = testFiles()
    const without = files.write('without.yaml', muster().replace(TOKEN, token))
    expect(errorsOf([without]).map(short)).toEqual([
      errorAt('- muster.expect', 'missing', `${without}:2: muster.token`),
    ])
    const given = files.write('given.yaml', muster('expect: 4').replace(TOKEN, token))
    expect(read([given]).settings.expect).toBe(4)
  })
})

describe('reading the network token from a file', () => {
  const kind = 'distribution: {kind: none}'

  it('resolves a relative token_file path against the directory of the configuration file', () => {
    const files = testFiles()
    files.write('secrets/token', `# the token\n\n${TOKEN}\n`)
    const file = files.write('muster.yaml', `muster: {token_file: secrets/token, ${kind}}`)
    expect(read([file]).settings.network).toBe('shop-12')
  })

  it('prefers the path in MUSTER_TOKEN_FILE to the path in the token_file setting', () => {
    const files = testFiles()
    const token = files.write('token', tokenFor(5))
    const file = files.write('muster.yaml', `muster: {token_file: missing, ${kind}}`)
    expect(read([file], { env: { MUSTER_TOKEN_FILE: token } }).settings.expect).toBe(5)
  })

  it('fails if the configuration also sets the token directly with the `token` key', () => {
    const files = testFiles()
    const token = files.write('token', TOKEN)
    const both = files.write('both.yaml', muster('token_file: token'))
    expect(errorsOf([both]).map(short)).toEqual([
      errorAt('4 muster.token_file', 'also set', `${both}:2: muster.token`),
    ])
    const one = files.write('one.yaml', muster())
    expect(errorsOf([one], { env: { MUSTER_TOKEN_FILE: token } }).map(short)).toEqual([
      errorAt('- MUSTER_TOKEN_FILE', 'also set', `${one}:2: muster.token`),
    ])
  })

  it.each([
    ['missing', undefined, /does not exist$/],
    ['empty', '\n# nothing\n', /^contains no token$/],
    ['larger than 16 KiB', 'x'.repeat(20_000), /has more than 16384 bytes$/],
    ['text that is not a network token', 'hello', /^the value is not a network token: /],
  ])('fails if the file is %s', (_what, text, message) => {
    const files = testFiles()
    if (text !== undefined) files.write('token', text)
    const file = files.write('muster.yaml', `muster: {token_file: token, ${kind}}`)
    expect(errorsOf([file]).map((error) => error.message)).toEqual([expect.stringMatching(message)])
  })

  it('warns and suggests `chmod 600` if the file that contains the token is world-readable', () => {
    const files = testFiles()
    const token = files.write('token', TOKEN, 0o644)
    const file = files.write('muster.yaml', `muster: {token_file: token, ${kind}}`, 0o644)
    expect(read([file]).warnings).toEqual([
      expect.objectContaining({ code: 'config.token-readable', hint: `chmod 600 ${token}` }),
    ])
    const withInlineToken = files.write('holder.yaml', muster(), 0o644)
    expect(read([withInlineToken]).warnings.map(({ hint }) => hint)).toEqual([`chmod 600 ${withInlineToken}`])
  })

  it('does not warn that the token is world-readable if the file has mode 0644 but its directory has mode 0700', () => {
    const files = testFiles()
    const file = files.write('private/muster.yaml', muster(), 0o644)
    files.chmod('private', 0o700)
    expect(read([file]).warnings).toEqual([])
  })
})

describe('a network token in the wrong place in the configuration', () => {
  it.each([
    ['a muster', 'token_file', `token_file: ${TOKEN}`],
    ['a muster', 'discovery.peers.0', `discovery: {peers: [${TOKEN}]}`],
    ['a muster', 'state', `state: /${TOKEN}`],
    ['an EdgeVPN', 'state', `state: ${EDGEVPN}`],
  ])(
    'is rejected, and not shown in the error, if %s token is pasted into the `%s` setting',
    (_kind, key, line) => {
      const [error] = errorsOf([testFiles().write('muster.yaml', muster(line))])
      expect(error).toMatchObject({
        key: `muster.${key}`,
        message: 'is a network token: only `token` may hold it',
      })
    },
  )

  it('is rejected without being printed if MUSTER_TOKEN_FILE contains the token instead of a path', () => {
    const file = testFiles().write('muster.yaml', 'muster: {distribution: {kind: none}}')
    expect(errorsOf([file], { env: { MUSTER_TOKEN_FILE: TOKEN } }).map(short)).toEqual([
      '- MUSTER_TOKEN_FILE: the value is a token, not the name of a file',
    ])
  })
})

describe('reading the configuration', () => {
  it.each([
    ['vpn.cidr is a public IP range', 'vpn: {cidr: 8.8.0.0/16}', 'config.public-range'],
    ['`servers` exceeds the expected number of machines', 'servers: 5', 'config.servers'],
  ])('warns if %s', (_label, line, code) => {
    const { warnings } = read([testFiles().write('muster.yaml', muster(line))])
    expect(warnings.map((warning) => warning.code)).toEqual([code])
  })
})

describe('the search for configuration files in the default directories', () => {
  it('reads /etc/muster, then /oem, then /usr/local/cloud-config, and sorts each directory’s files by name', () => {
    const files = testFiles()
    const cloud = (port: number): string => `#cloud-config\nmuster: {vpn: {port: ${port}}}\n`
    const paths = [
      files.write('etc/muster/10-a.yaml', muster()),
      files.write('etc/muster/20-b.yml', 'muster: {vpn: {port: 1}}'),
      files.write('oem/90_custom.yaml', cloud(2)),
      files.write('usr/local/cloud-config/a.yaml', cloud(3)),
    ]
    const config = read([], { root: files.directory })
    expect(config.sources).toEqual(paths)
    expect(config.meshPort).toBe(3)
  })

  it('skips the files of other programs, even if those files are invalid YAML', () => {
    const files = testFiles()
    files.write('oem/01_stages.yaml', 'name: other\nmuster: [not, ours]\n')
    files.write('oem/02_broken.yaml', '#cloud-config\nstages: {{ .Broken\n')
    files.write('oem/03_other.yaml', '#cloud-config\nhostname: a\n')
    files.write('oem/04.txt', 'muster: {')
    const ours = files.write('oem/90_custom.yaml', `#cloud-config\n${muster()}`)
    expect(read([], { root: files.directory }).sources).toEqual([ours])
  })

  it('fails if a file with a `muster:` block is invalid YAML', () => {
    const files = testFiles()
    files.write('oem/90_custom.yaml', '#cloud-config\nmuster: {vpn: [}\n')
    expect(errorsOf([], { root: files.directory }).map(short)).toEqual([
      expect.stringMatching(/^2 -: is not valid YAML/),
    ])
  })

  it('fails with the searched paths and a hint to run `muster token new` if no configuration is found', () => {
    const { directory } = testFiles()
    const [error] = errorsOf([], { root: directory })
    expect(error?.message).toBe(
      `no configuration found in ${directory}/etc/muster/*.yaml, ${directory}/oem/*.yaml, ${directory}/usr/local/cloud-config/*.yaml`,
    )
    expect(error?.hint).toMatch(/muster token new .* \/etc\/muster\/muster\.yaml/)
  })

  it('is skipped if --config or MUSTER_CONFIG specifies which files to read', () => {
    const files = testFiles()
    files.write('etc/muster/muster.yaml', muster('vpn: {port: 1}'))
    const [a, b, c] = [
      files.write('a.yaml', muster()),
      files.write('b.yaml', 'muster: {vpn: {port: 2}}'),
      files.write('c.yaml', muster()),
    ]
    for (const separator of [':', ',']) {
      const env = { MUSTER_CONFIG: [a, b].join(separator) }
      expect(read([], { root: files.directory, env }).sources).toEqual([a, b])
      expect(read([c], { root: files.directory, env }).sources).toEqual([c])
    }
  })
})

describe('reading a machine’s local settings', () => {
  const text = muster(
    'state: /file/state',
    'socket: /file/socket',
    'listen: [10.0.0.1]',
    'vpn: {interface: file0}',
  )

  it('prefers command-line flags to environment variables, and environment variables to configuration files', () => {
    const file = testFiles().write('muster.yaml', text)
    const env = { MUSTER_STATE: '/env/state', MUSTER_SOCKET: '/env/socket' }
    const flags = {
      state: 'flag/state',
      socket: '/flag/socket',
      interfaceName: 'flag0',
      listen: ['10.0.0.2:80'],
    }
    expect(read([file])).toMatchObject({
      stateDirectory: '/file/state',
      socketPath: '/file/socket',
      interfaceName: 'file0',
      listen: ['10.0.0.1'],
    })
    expect(read([file], { env })).toMatchObject({ stateDirectory: '/env/state', socketPath: '/env/socket' })
    expect(read([file], { env, flags })).toMatchObject({
      stateDirectory: `${process.cwd()}/flag/state`,
      socketPath: '/flag/socket',
      interfaceName: 'flag0',
      listen: ['10.0.0.2:80'],
    })
  })

  it('takes the CA file for downloads from origin.ca_file, and the proxies from environment variables', () => {
    const files = testFiles()
    const ca = files.write('ca.pem', '-----BEGIN CERTIFICATE-----\n')
    const env = { https_proxy: 'http://user:word@proxy', NO_PROXY: '', HTTP_VERSION: '2' }
    const { origin } = read([files.write('muster.yaml', muster(`origin: {ca_file: ${ca}}`))], { env })
    expect(origin.caFile).toBe(ca)
    expect(origin.proxies.reveal()).toEqual({ https_proxy: 'http://user:word@proxy' })
    expect(JSON.stringify(origin)).not.toContain('word')
    for (const [path, why] of [
      [files.write('key.pem', 'no certificate'), 'contains no PEM certificate'],
      ['/nowhere/ca.pem', 'does not exist'],
    ] as const)
      expect(() => read([files.write('muster.yaml', muster(`origin: {ca_file: ${path}}`))])).toThrow(why)
  })

  it.each([
    ['10MB/s', 10_000_000],
    ['500kB/s', 500_000],
    ['1GB/s', 1_000_000_000],
  ])('accepts %j as the transfer rate limit `content.rate`', (text, bytes) => {
    const files = testFiles()
    const given = read([files.write('muster.yaml', muster(`content: {rate: ${text}}`))])
    expect(given.contentRate).toBe(bytes)
    expect(read([files.write('muster.yaml', muster('content:'))]).contentRate).toBeNull()
  })

  it.each([
    ['lacks the "/s" suffix', '10MB'],
    ['is below the minimum of 64kB/s', '10kB/s'],
    ['is zero', '0MB/s'],
    ['is given in bits instead of bytes', '5Mbit/s'],
    ['has no unit', '7'],
  ])('rejects a transfer rate limit (`content.rate`) that %s, such as %j', (_label, text) => {
    const file = testFiles().write('muster.yaml', muster(`content: {rate: "${text}"}`))
    expect(() => read([file])).toThrow(/content\.rate.*64kB\/s/)
  })

  it('treats an empty environment variable such as MUSTER_STATE as unset', () => {
    const file = testFiles().write('muster.yaml', text)
    const env = { MUSTER_STATE: '', MUSTER_SOCKET: '', MUSTER_TOKEN_FILE: '', MUSTER_CONFIG: '' }
    expect(read([file], { env }).stateDirectory).toBe('/file/state')
  })

  it('reports an error for each invalid value of --socket, --interface and --listen', () => {
    const file = testFiles().write('muster.yaml', text)
    const flags = {
      socket: `/${'s'.repeat(120)}`,
      interfaceName: 'much-too-long-a-name',
      listen: ['nowhere'],
    }
    expect(errorsOf([file], { flags }).map(short)).toEqual([
      errorAt('- --socket', '107 bytes'),
      errorAt('- --interface', 'interface name', 'much-too-long-a-name'),
      errorAt('- --listen', 'IP address', 'nowhere'),
    ])
  })

  it('uses /usr/local/muster as the default state directory if the OS is Kairos', () => {
    const files = testFiles()
    files.write('etc/kairos-release', '')
    const file = files.write('muster.yaml', muster())
    expect(read([file], { root: files.directory }).stateDirectory).toBe('/usr/local/muster')
  })
})

describe('the effective configuration that muster prints', () => {
  it('has the network token redacted, and parses to the same settings once the token is put back', () => {
    const files = testFiles()
    const original = read([
      files.write(
        'muster.yaml',
        muster(
          'settle: 1500ms',
          'servers: 3',
          'vpn: {mode: none}',
          'discovery: {peers: [10.0.0.1]}',
          'founders: [12D3KooWLPwjdiBPdzh6tbB21ZBoCxPfxhzf64Thaaz1ZHTBrj9R, 12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8, 12D3KooWH3uVF6wv47WnArKHk5p6cvgCJEb74UTmxztmQDc298L3]',
        ),
      ),
    ])
    const printed = printableConfig(original)
    expect(printed).not.toContain(TOKEN)
    const again = read([files.write('again.yaml', printed.replace('"[secret]"', TOKEN))])
    const same = { sources: [], omittedKeys: [] }
    expect({ ...again, ...same }).toEqual({ ...original, ...same })
  })

  it('is rejected if used unedited as a configuration file, because the network token is redacted', () => {
    const files = testFiles()
    const printed = printableConfig(read([files.write('muster.yaml', muster())]))
    expect(() => read([files.write('printed.yaml', printed)])).toThrow(ConfigError)
  })
})

describe('the `os` configuration block', () => {
  const osOf = (...keys: string[]) => {
    const files = testFiles()
    files.write('password', 'hunter2\n')
    files.write('ca.pem', '-----BEGIN CERTIFICATE-----')
    const lines = keys.map((key) => `os: ${key.replaceAll('DIR', files.directory)}`)
    return read([files.write('muster.yaml', muster(...lines))])
  }

  it('takes the default value for every key if no key is set', () => {
    expect(osOf().os).toEqual({
      slots: 'auto',
      exec: null,
      talosNode: null,
      keys: [],
      health: { commands: [], timeoutMs: 30_000 },
      drainTimeoutMs: 300_000,
      acceptDowntime: false,
      onlyMusterReboots: false,
      kubernetes: true,
      registries: new Map(),
    })
  })

  it('accepts health checks, timeouts, and registries with a password file', () => {
    const config = osOf(
      '{health: ["test -e /well"], health_timeout: 5s, drain_timeout: 0s, registries: [{host: docker.io, mirror: "m:5000/hub"}, {host: "reg.example:5000", username: robot, password_file: password, ca_file: DIR/ca.pem}]}',
    )
    const { health, drainTimeoutMs, registries } = config.os
    expect(health).toEqual({ commands: ['test -e /well'], timeoutMs: 5_000 })
    expect(drainTimeoutMs).toBe(0)
    expect(registries.get('registry-1.docker.io')).toMatchObject({ mirror: 'm:5000/hub', passwords: null })
    const access = registries.get('reg.example:5000')
    expect(access).toMatchObject({ username: 'robot', caFile: expect.stringMatching(/ca\.pem$/) })
    expect(access?.passwords?.current?.get('')?.reveal()).toBe('hunter2')
    expect(printableConfig(config) + JSON.stringify(config.os)).not.toContain('hunter2')
  })

  it('causes a warning if the program named by os.exec is missing or not executable', () => {
    const message = expect.stringMatching(
      /muster\.yaml:\d+: muster\.os\.exec: \S+ is missing or not executable/,
    )
    for (const path of ['/nowhere/slots', 'DIR/password'])
      expect(osOf(`{exec: ${path}}`).warnings).toMatchObject([{ code: 'config.no-program', message }])
    expect(osOf('{slots: none, exec: /bin/sh}').warnings).toEqual([])
  })

  it.each([
    ['a registry entry has no `host`', '{registries: [{mirror: m.b}]}', /has an entry without a host/],
    [
      'a registry’s `mirror` starts with https://',
      '{registries: [{host: a.b, mirror: https://m.b}]}',
      /is not a mirror/,
    ],
    [
      'two registry entries have the same host',
      '{registries: [{host: a.b}, {host: a.b}]}',
      /has two entries for a\.b/,
    ],
    [
      '`registries` lists both docker.io and its alias registry-1.docker.io',
      '{registries: [{host: docker.io}, {host: registry-1.docker.io}]}',
      /has two entries/,
    ],
    [
      'a registry has a user name but no password',
      '{registries: [{host: a.b, username: x}]}',
      /has a user name without a password/,
    ],
    [
      'a registry has a password but no user name',
      '{registries: [{host: a.b, password_file: password}]}',
      /has a password without a user name/,
    ],
    [
      'a registry’s password_file does not exist',
      '{registries: [{host: a.b, username: x, password_file: none}]}',
      /none does not exist/,
    ],
    [
      'a registry’s ca_file contains no PEM certificate',
      '{registries: [{host: a.b, ca_file: DIR/password}]}',
      /contains no PEM certificate/,
    ],
    [
      'a registry’s `host` is a URL',
      '{registries: [{host: "https://a.b"}]}',
      /is not the host of a registry/,
    ],
    [
      'a registry’s `host` has no dot or port',
      '{registries: [{host: words}]}',
      /is not the host of a registry/,
    ],
    ['an os.health entry is a number instead of a command', '{health: [7]}', /must be a command/],
    [
      'os.slots is "exec" but os.exec is not set',
      '{slots: exec}',
      /muster\.yaml:\d+: muster\.os\.slots: is exec, but os\.exec is not set/,
    ],
    [
      'os.slots is "talos" but os.talos_node is not set',
      '{slots: talos}',
      /muster\.os\.slots: is talos, but os\.talos_node is not set/,
    ],
    [
      'os.exec is set but os.slots is not "exec"',
      '{slots: rauc, exec: /bin/sh}',
      /muster\.os\.exec: has no effect: os\.slots is rauc/,
    ],
    [
      'os.talos_node is set but os.slots is not "talos"',
      '{slots: exec, exec: /bin/sh, talos_node: 192.0.2.1}',
      /muster\.os\.talos_node: has no effect/,
    ],
    ['os.drain_timeout exceeds 15 minutes', '{drain_timeout: 2h}', /must be a duration from 0s to 15m/],
  ])('is rejected if %s', (_label, keys, message) => {
    expect(() => osOf(keys)).toThrow(message)
  })
})
