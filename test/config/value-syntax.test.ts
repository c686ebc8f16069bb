import { gzipSync } from 'node:zlib'
import { afterAll, describe, expect, it } from 'vitest'
import { applyEdits, type SettingEdit } from '../../src/config/cluster/cluster-edits.ts'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { asBootstrapped } from '../../src/config.ts'
import { EDGEVPN_YAML, errorsOf, makeFiles, read, TOKEN } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const SHOP = 'apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n'
const BLOCK = `muster:\n  token: ${TOKEN}\n`
const write = (keys: string): string => files.write('muster.yaml', `muster: {token: ${TOKEN}, ${keys}}`)
const configOf = (keys: string) => read([write(keys)])
const refusal = (file: string): string =>
  errorsOf([file])
    .map(({ key, message, hint }) => `${key}: ${message}; ${hint}`)
    .join('\n')

describe('a duration in the configuration', () => {
  it.for([
    ['1h30m', 5_400_000],
    ['1.5H', 5_400_000],
    ['30min', 1_800_000],
    ['1d', 86_400_000],
    ['Never', 0],
  ] as const)('can be written as %j in the `replace_after` setting', ([text, ms]) => {
    expect(configOf(`replace_after: ${text}`).settings.cluster.replaceAfterMs).toBe(ms)
  })
})

describe('the configured shared address', () => {
  it('is accepted as a host address with a prefix length (192.168.1.10/24), but rejected as a network address (192.168.1.0/24)', () => {
    expect(configOf('address: 192.168.1.10/24').settings.cluster.address).toBe('192.168.1.10')
    expect(refusal(write('address: 192.168.1.0/24'))).toContain('without /24')
  })

  it.for([
    ['address: 10.43.0.9', '10.43.0.0/16, which k3s uses for services'],
    ['address: 10.52.0.9, distribution: {args: [--cluster-cidr=10.52.0.0/16]}', '10.52.0.0/16'],
    ['address: 10.96.0.9, distribution: {kind: k0s}', '10.96.0.0/12'],
  ] as const)(
    'is rejected if it is inside the Kubernetes pod or service range, as in `%s`',
    ([keys, range]) => {
      expect(refusal(write(keys))).toContain(`muster.address: this address is in ${range}`)
      expect(read([write(keys)], { mayBeMember: true }).newMachineErrors).toHaveLength(1)
    },
  )

  it('causes the warning config.address-ipv6 if the address is IPv6 and the cluster runs Kubernetes', () => {
    const codes = (more: string) =>
      configOf(`address: "2001:db8::10"${more}`).warnings.map(({ code }) => code)
    expect(codes('')).toContain('config.address-ipv6')
    expect(codes(', distribution: {kind: etcd}')).not.toContain('config.address-ipv6')
  })
})

describe('loading cloud-init user data', () => {
  const JINJA = '## template: jinja\n#cloud-config\n'
  it.for([
    [
      'MIME',
      `Content-Type: multipart/mixed; boundary="P"\n\n--P\nContent-Type: text/cloud-config\n\n${BLOCK}--P--\n`,
    ],
    ['Jinja template', `${JINJA}{% if v1.distro == "ubuntu" %}\npackages: [a]\n{% endif %}\n${BLOCK}`],
    ['placeholder', `${JINJA}${BLOCK}  address: {{ ds.address }}\n`],
    [
      'write_files',
      '#cloud-config\nwrite_files:\n  - {path: /etc/muster/muster.yaml, content: "muster: {}"}\n',
    ],
    ['gzip', gzipSync(BLOCK)],
  ] as const)(
    'fails with an error that mentions "%s" if the data uses this unsupported feature',
    ([cause, text]) => {
      expect(refusal(files.write('user-data', text))).toContain(cause)
    },
  )

  it('gives the warning config.template if a k3s argument contains an unexpanded Jinja placeholder', () => {
    const text = `${JINJA}${BLOCK}  distribution: {args: ["--node-label=zone={{ v1.zone }}"]}\n`
    expect(read([files.write('user-data', text)]).warnings).toMatchObject([
      { code: 'config.template', message: expect.stringContaining(':5: muster.distribution.args.0') },
    ])
  })
})

describe('editing a setting with `muster config`', () => {
  const edited = (...edits: SettingEdit[]) => {
    const manifests = ['shop', 'till'].map((name) => `{name: ${name}, checksum: ${'a'.repeat(64)}}`)
    return applyEdits(configOf(`distribution: {manifests: [${manifests}]}`).settings.cluster, edits).settings
  }

  it.for([
    '!s3cret',
    '&pass word',
    '|',
    '"quoted"',
    'one\ntwo',
    '{"a":1}',
    'a: b',
    '[::1],localhost',
    '~',
    '1.0',
    '',
  ])('stores the value %j literally in a string setting, without YAML parsing', (value) => {
    expect(edited({ kind: 'set', key: 'distribution.env.X', value }).k3s?.server.env).toEqual({ X: value })
  })

  it('adds a value to distribution.args as one literal argument, even if the value contains YAML syntax', () => {
    const value = '--write-kubeconfig-group=note: #1'
    expect(edited({ kind: 'add', key: 'distribution.args', value }).k3s?.server.args).toEqual([value])
  })

  it.for([
    ['max_nodes', '1.000', 'must be a whole number'],
    ['distribution.env.X', 'x'.repeat(3_000), 'muster.distribution.env.X: has more than 2048 characters'],
    ['distribution.args', '--disable=traefik', 'muster config add distribution.args'],
  ] as const)(
    'rejects an invalid value for %s with an error that gives the cause or the fix',
    ([key, value, message]) => {
      expect(() => edited({ kind: 'set', key, value })).toThrow(message)
    },
  )

  it.for(['shop', 'apps/shop.yaml', '{file: shop.yaml}'])(
    'removes the Kubernetes manifest "shop" from `distribution.manifests` if the operator refers to the manifest as "%s"',
    (value) => {
      expect(edited({ kind: 'remove', key: 'distribution.manifests', value }).k3s?.manifests).toMatchObject([
        { name: 'till' },
      ])
    },
  )

  it('can add a manifest by its file path, and refuses to remove a manifest that is not listed', () => {
    const key = 'distribution.manifests'
    expect(() => edited({ kind: 'remove', key, value: 'shoe' })).toThrow('it contains shop, till')
    expect(edited({ kind: 'add', key, value: files.write('app.yaml', SHOP) }).k3s?.manifests).toHaveLength(3)
  })
})

it('a Kubernetes manifest in /etc/muster is loaded even if it exceeds the size limit for configuration files', () => {
  files.write('etc/muster/muster.yaml', `${BLOCK}  distribution: {manifests: [argo.yaml]}\n`)
  files.write('etc/muster/argo.yaml', `${SHOP}#${'x'.repeat(1_100_000)}\n`)
  expect(read([], { root: files.directory }).manifests).toHaveLength(1)
})

it('preparing the cloud-config for a disk image rewrites relative manifest paths to paths under /oem/manifests', () => {
  files.write('app.yaml', SHOP)
  const list = (...entries: string[]): string =>
    `#cloud-config\n${BLOCK}  distribution:\n    manifests:\n${entries.map((entry) => `      - ${entry}\n`).join('')}  servers: 3\n`
  const rewritten = (name: string): string =>
    `{ "name": "${name}", "file": "/oem/manifests/${name}.manifest" }`
  const path = files.write(
    'disk.yaml',
    list('app.yaml # mine', 'name: Till\n        file: app.yaml', '/usr/share/own.yaml'),
  )
  expect(readDiskConfig(path, false, {})).toMatchObject({
    text: list(`${rewritten('app')} # mine`, rewritten('till'), '/usr/share/own.yaml'),
    files: ['/usr/share/own.yaml'],
    manifests: ['/usr/share/own.yaml'],
  })
})

describe('reading a registry password file that contains JSON', () => {
  const loginOf = (host: string, json: object) => {
    files.write('config.json', JSON.stringify(json))
    const { os, warnings } = configOf(
      `os: {registries: [{host: ${host}, username: robot, password_file: config.json}]}`,
    )
    return [
      [...os.registries.values()][0]?.passwords?.current?.get('')?.reveal(),
      ...warnings.map(({ message }) => message),
    ]
  }
  const auths = {
    'https://index.docker.io/v1/': { auth: btoa('robot:hub') },
    'reg.example:5000': { auth: btoa('robot:hunter:2') },
    'keychain.example': {},
  }

  it('takes the registry’s password from a Docker config.json, and warns if that file has no password for the registry', () => {
    expect(loginOf('docker.io', { auths })).toEqual(['hub'])
    expect(loginOf('reg.example:5000', { auths })).toEqual(['hunter:2'])
    expect(loginOf('keychain.example', { auths })).toEqual([
      undefined,
      expect.stringContaining('contains no password for the user'),
    ])
  })

  it('uses the whole JSON text as the password if the file is a service account’s key', () => {
    expect(loginOf('reg.example', { type: 'service_account' })).toEqual(['{"type":"service_account"}'])
  })
})

describe('a Kairos (EdgeVPN) token that e-mail software has wrapped over several lines', () => {
  const configWith = (token: string) => {
    files.write('token', token)
    return read([files.write('mailed.yaml', 'muster: {token_file: token, expect: 3}')])
  }
  const mailed = (token: string, gap: string): string =>
    token.replaceAll('=', '=3D').replace(/(?:=3D|.){75}/g, `$&=${gap}`)
  const tokenOf = (length: number): string =>
    btoa(EDGEVPN_YAML.replace('room: ', `room: ${'x'.repeat(length)}`))

  it('gives the same network ID wherever its lines break', () => {
    for (let length = 0; length < 57; length += 4) {
      const { networkId } = configWith(tokenOf(length)).settings
      for (const gap of ['\n', ' '])
        expect(configWith(mailed(tokenOf(length), gap)).settings.networkId).toBe(networkId)
    }
  })

  it('still matches a cluster that was formed with only the first line of the token', () => {
    const lines = mailed(tokenOf(0), '\n').split('=\n')
    const original = configWith(lines[0] ?? '').settings.networkId
    expect(asBootstrapped(configWith(lines.join('= ')), original).settings.networkId).toBe(original)
  })
})
