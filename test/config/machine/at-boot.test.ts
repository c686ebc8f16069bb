import { chownSync, mkdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { beforeEach, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { applyCloudConfig } from '../../../src/config/machine/at-boot.ts'
import {
  buildSettingsTrailer,
  commitEmbeddedSettings,
  embeddedNetworkError,
  imageExposureError,
  revertEmbeddedSettings,
} from '../../../src/config/machine/embedded-settings.ts'
import { buildCloudInitConfig } from '../../../src/config/machine/per-machine-config.ts'
import { type Files, TOKEN, testFiles } from '../config-files.ts'
import { BOND_AND_WIFI, HEAD, SSH_KEY, THREE_MACHINES } from './examples.ts'

const NETPLAN = 'run/netplan/50-cloud-config.yaml'
const CLOUD_INIT = 'etc/cloud/cloud.cfg.d/90-machine.cfg'
const COPY = 'run/muster-cloud-config/cloud-config.yaml'

let files: Files
beforeEach(() => {
  files = testFiles()
  files.write('etc/machine-id', '3f2a0000000000000000000000000000\n')
  for (const name of ['etc/hostname', 'usr/local/etc/hostname']) files.write(name, 'node-3f2a\n')
  files.write('etc/passwd', 'root:x:0:0::/root:/bin/sh\n')
  mkdirSync(files.path('home'))
})

function boot(text: string | null, address = '52:54:00:00:00:02', isKnown = false, takesLastNetwork = false) {
  if (text === null) rmSync(files.path('oem'), { recursive: true, force: true })
  else files.write('oem/90_custom.yaml', text)
  return applyCloudConfig({
    root: files.directory,
    interfaces: [{ name: 'wlp2s0', address }],
    hasRunBefore: () => isKnown,
    usePreviousNetwork: takesLastNetwork,
  })
}
const textOf = (name: string): string => readFileSync(files.path(name), 'utf8')
const written = (name: string) => parse(textOf(name), { version: '1.1' })

describe('a machine’s netplan configuration', () => {
  it('contains only the cloud-config’s network entry that matches the machine’s MAC address, plus a fallback default route', () => {
    expect(boot(THREE_MACHINES)).toEqual([])
    expect(written(NETPLAN).network.ethernets).toEqual({
      two: {
        match: { macaddress: '52:54:00:00:00:02' },
        addresses: ['192.0.2.12/24'],
        nameservers: { addresses: ['192.0.2.1'] },
        routes: [
          { to: 'default', via: '192.0.2.1' },
          expect.objectContaining({ to: '0.0.0.0/0', scope: 'link' }),
        ],
      },
    })
  })

  it('includes a configured bond and its VLAN even if the machine lacks one of the bond’s interfaces', () => {
    boot(BOND_AND_WIFI, '52:54:00:00:01:01')
    const { network } = written(NETPLAN)
    expect(Object.keys(network)).toEqual(['version', 'ethernets', 'bonds', 'vlans'])
    expect(network).toMatchObject({
      bonds: { bond1: { interfaces: ['one-b'] } },
      vlans: { shop1: { link: 'bond1' } },
    })
  })

  it('includes the machine’s own Wi-Fi interface, but not a bond that the cloud-config defines for another machine', () => {
    boot(BOND_AND_WIFI)
    const wlp2s0 = {
      'access-points': { Shop: { password: 'correct horse' } },
      dhcp4: true,
      'link-local': ['ipv4', 'ipv6'],
      routes: expect.anything(),
    }
    expect(written(NETPLAN).network).toEqual({ version: 2, wifis: { wlp2s0 } })
  })

  it('is not written if no network entry in the cloud-config matches the machine, which leaves DHCP in effect', () => {
    boot(BOND_AND_WIFI, '52:54:00:00:00:09')
    expect(() => textOf(NETPLAN)).toThrow('ENOENT')
  })
})

describe('a machine’s host name', () => {
  it.each([
    [
      'is the cloud-config’s `hostname` value followed by the first four characters of the machine ID',
      'hostname: shop',
      'shop-3f2a',
    ],
    [
      'is rendered from the cloud-config’s `hostname` if that value is a template that uses .MachineID',
      'hostname: shop-{{ trunc 4 .MachineID }}',
      'shop-3f2a',
    ],
    [
      'is looked up by MAC address if the cloud-config’s `hostname` maps MAC addresses to names',
      'hostname: {52:54:00:00:00:02: till}',
      'till',
    ],
    [
      'stays unchanged if the cloud-config’s `hostname` map does not list the machine’s MAC address',
      'hostname: {52:54:00:00:00:01: till}',
      'node-3f2a',
    ],
  ])('%s', (_label, text, name) => {
    boot(`${HEAD}${text}`)
    expect([textOf('etc/hostname'), textOf('usr/local/etc/hostname')]).toEqual([`${name}\n`, `${name}\n`])
  })

  it('is not changed by the cloud-config’s `hostname` key if muster has already run on the machine', () => {
    boot(`${HEAD}hostname: shop`, undefined, true)
    expect(textOf('etc/hostname')).toBe('node-3f2a\n')
  })

  it('is not changed by the cloud-config’s `hostname` key if /etc/hostname was edited manually', () => {
    files.write('etc/hostname', 'cellar\n')
    boot(`${HEAD}hostname: shop`)
    expect(textOf('etc/hostname')).toBe('cellar\n')
  })
})

describe('the cloud-init configuration that muster generates at boot', () => {
  it('does not contain the network token, and has the file mode 0600', () => {
    boot(THREE_MACHINES)
    for (const name of [NETPLAN, CLOUD_INIT, COPY]) {
      expect(textOf(name)).not.toContain(TOKEN)
      expect(statSync(files.path(name)).mode & 0o777).toBe(0o600)
    }
  })

  it('keeps values such as 0640, 1.10 and "no" as strings in file permissions, file content and commands', () => {
    boot(
      `${HEAD}write_files: [{path: /etc/a, permissions: 0640, content: 1.10, append: no}]\nruncmd: [[echo, no, 007]]`,
    )
    expect(written(CLOUD_INIT)).toMatchObject({
      write_files: [{ permissions: '0640', content: '1.10', append: false }],
      runcmd: [['echo', 'no', '007']],
    })
  })

  it('enables password login only for accounts that have a plain-text or hashed password', () => {
    boot(`${HEAD}users: [{name: a, passwd: open}, {name: b, passwd: $6$salt$hash}, c]`)
    expect(written(CLOUD_INIT).users).toMatchObject([
      { plain_text_passwd: 'open', lock_passwd: false },
      { hashed_passwd: '$6$salt$hash', lock_passwd: false },
      { name: 'c', lock_passwd: true },
    ])
  })

  it.each(['*', '!', '!!', '!*', '*LK*', '!$6$salt$hash', '*\n', ''])(
    'disables password login for an account whose `passwd` or `hashed_passwd` is %j',
    (mark) => {
      for (const key of ['passwd', 'hashed_passwd']) {
        boot(`${HEAD}users: [{name: a, ${key}: ${JSON.stringify(mark)}, lock_passwd: false}]`)
        expect(written(CLOUD_INIT).users).toEqual([
          { name: 'a', shell: '/bin/bash', uid: 1000, lock_passwd: true },
        ])
      }
    },
  )

  it.each([
    ['the placeholder "x"', 'x'],
    ['an asterisk inside literal quotation marks', '"*"'],
    ['a hash with backslash-escaped dollar signs', '\\$6\\$salt\\$hash'],
    ['a hash that contains a space', '$6$salt$wrapped hash'],
    ['a hash inside literal quotation marks', '"$y$j9T$salt$hash"'],
    ['a hash that lacks the leading dollar sign', '6$salt$tvQDSpnaWRWCPgoPHkOOghrK'],
    ['a whole line from /etc/shadow', 'a:$6$salt$hash:19000::::::'],
    ['a hash with LDAP’s {CRYPT} prefix', '{CRYPT}$6$salt$hash'],
    ['a hash in LDAP’s {SSHA} format', '{SSHA}c2FsdA=='],
    ['an obsolete DES crypt hash', 'ab9lG5LSjoQfM'],
    ['an unexpanded shell variable', '$PASSWORD_HASH'],
    ['an unexpanded shell command substitution', '$(mkpasswd)'],
  ])('disables an account’s password login but keeps its SSH keys if `passwd` is %s', (_label, passwd) => {
    const users = JSON.stringify([{ name: 'a', passwd, ssh_authorized_keys: [SSH_KEY] }])
    boot(`${HEAD}users: ${users}\nchpasswd: {list: [${JSON.stringify(`root:${passwd}`)}]}`)
    expect(written(CLOUD_INIT).users).toEqual([
      { name: 'a', shell: '/bin/bash', uid: 1000, lock_passwd: true, ssh_authorized_keys: [SSH_KEY] },
    ])
    expect(written(CLOUD_INIT).chpasswd).toMatchObject({ users: [{ password: '!', type: 'hash' }] })
  })

  it.each([
    ['passwd', 'Pa$$w0rd', 'plain_text_passwd'],
    ['passwd', 'correcthorses', 'plain_text_passwd'],
    ['plain_text_passwd', 'x', 'plain_text_passwd'],
    ['passwd', '$6$salt$hash', 'hashed_passwd'],
    ['hashed_passwd', '$6$salt$hash', 'hashed_passwd'],
    ['passwd', '!Secret7', 'plain_text_passwd'],
  ])('passes the account setting `%s: %j` to cloud-init as `%s`', (key, value, kind) => {
    boot(`${HEAD}users:\n  - name: a\n    ${key}: |\n      ${value}\n`)
    expect(written(CLOUD_INIT).users).toMatchObject([{ [kind]: value, lock_passwd: false }])
  })

  it('gives an account the primary group `users` if a group with the account’s name already exists', () => {
    files.write('etc/group', 'root:x:0:\nadmin:x:999:\n')
    boot(`${HEAD}users: [root, admin, {name: a, groups: 'b, a'}, b, c, {name: d, groups: c}]`)
    const accounts: { name: string; primary_group?: string }[] = written(CLOUD_INIT).users
    expect(accounts.filter((each) => each.primary_group === 'users').map(({ name }) => name)).toEqual([
      'admin',
      'a',
      'b',
    ])
  })

  it('gives an account another UID, and reports it, if an account of the image has the configured one', () => {
    files.write('etc/passwd', 'till:x:1000:1000::/home/till:/bin/sh\n')
    expect(boot(`${HEAD}users: [{name: anna, uid: 1000}]`)).toMatchObject([
      { message: expect.stringContaining('till has 1000') },
    ])
    expect(written(CLOUD_INIT).users).toMatchObject([{ uid: 1_001 }])
  })

  it.for(['/home/shop', '/srv/shop/'])(
    'gives an account the UID that owns its configured home %s',
    { tags: ['root'] },
    (homedir) => {
      mkdirSync(files.path(homedir), { recursive: true })
      chownSync(files.path(homedir), 1_000, 1_000)
      expect(boot(`${HEAD}users: [carl, {name: anna, homedir: ${homedir}}]`)).toEqual([])
      expect(written(CLOUD_INIT).users).toMatchObject([{ uid: 1_001 }, { uid: 1_000, homedir }])
    },
  )

  it('gives the UID of a shared home to only one account, and prefers the account with the home’s name', () => {
    const ids = { system: new Map(), homes: new Map([['/home/anna', 1_000]]) }
    const users = [{ name: 'bob', homedir: '/home/anna' }, { name: 'anna' }]
    expect(buildCloudInitConfig({ users }, ids)).toMatchObject({ users: [{ uid: 1_001 }, { uid: 1_000 }] })
  })

  it('does not give an account the spare UID that its home has after an interrupted boot', () => {
    const ids = { system: new Map([['till', 1_000]]), homes: new Map([['/home/anna', 70_000]]) }
    expect(buildCloudInitConfig({ users: [{ name: 'anna' }] }, ids)).toMatchObject({
      users: [{ uid: 1_001 }],
    })
  })

  it('gives each account the UID of its existing home directory, and gives a new account an unused UID', () => {
    const ids = {
      system: new Map([['root', 0]]),
      homes: new Map(Object.entries({ '/home/anna': 1_000, '/home/bob': 1_001 })),
    }
    expect(
      buildCloudInitConfig({ users: [{ name: 'carl' }, { name: 'bob' }, { name: 'root' }] }, ids),
    ).toMatchObject({
      users: [{ uid: 1_002 }, { uid: 1_001 }, { uid: undefined }],
    })
  })
})

describe('applying the cloud-config at boot', () => {
  const anna = [{ name: 'anna', ssh_authorized_keys: [SSH_KEY] }]

  it.each([
    ['becomes invalid YAML', `${THREE_MACHINES}  [`],
    [
      'has errors in its users and network keys',
      THREE_MACHINES.replace('users:', 'user:').replace('.12/24', '.12'),
    ],
    ['is deleted', null],
  ])('keeps the existing accounts if the file %s', (_, text) => {
    boot(THREE_MACHINES)
    for (const _twice of [1, 2]) expect(boot(text)).not.toEqual([])
    expect(written(CLOUD_INIT).users).toMatchObject(anna)
    expect(written(NETPLAN).network.ethernets.two.addresses).toEqual(['192.0.2.12/24'])
  })

  it('keeps the previous network settings if netplan rejects the new settings', () => {
    boot(THREE_MACHINES)
    boot(THREE_MACHINES.replaceAll('routes:', 'ruotes:'), undefined, true, true)
    for (const file of [NETPLAN, COPY])
      expect(written(file).network.ethernets.two.routes[0].via).toBe('192.0.2.1')
  })

  it('no longer passes an account to cloud-init after the account is removed from the cloud-config', () => {
    boot(THREE_MACHINES)
    boot(HEAD)
    expect([written(CLOUD_INIT), written(COPY)]).toEqual([{ users: [] }, {}])
  })

  it('configures the accounts but skips runcmd if the machine boots into the recovery system', () => {
    files.write('run/cos/recovery_mode', '1')
    boot(`${THREE_MACHINES}runcmd: [reboot]`)
    expect(written(CLOUD_INIT).users).toMatchObject(anna)
    expect(written(CLOUD_INIT)).not.toHaveProperty('runcmd')
  })
})

describe('cloud-config settings embedded in an OS upgrade image', () => {
  const OEM = 'oem/90_custom.yaml'
  const CARL = { users: ['carl'] }
  /** Boots an OS image with these keys, and returns the account names. */
  function bootSystem(build: number, keys: object | null, slot = 'active'): string[] {
    for (const gone of ['run/cos', 'run/muster-cloud-config/carried.yaml'])
      rmSync(files.path(gone), { recursive: true, force: true })
    files.write(`run/cos/${slot}_mode`, '1')
    files.write(
      'run/initramfs/cos-state/cOS/active.img',
      Buffer.concat([Buffer.alloc(4096, build), ...(keys === null ? [] : [buildSettingsTrailer(keys)])]),
    )
    expect(boot(textOf(OEM))).toEqual([])
    return written(CLOUD_INIT).users.map(({ name }: { name: string }) => name)
  }
  beforeEach(() => void boot(THREE_MACHINES))

  it('take effect during the trial boot, but not if the machine falls back to the previous OS image', () => {
    expect(bootSystem(1, CARL)).toEqual(['carl'])
    expect(textOf(OEM)).toBe(THREE_MACHINES)
    expect(bootSystem(1, CARL, 'passive')).toEqual(['anna'])
  })

  it.each([
    ['are optional, so muster allows', 'the image embeds no settings', null, null],
    ['do not block', 'the settings are empty (`{}`)', {}, null],
    [
      'do not block',
      'every file in write_files is world-readable',
      {
        write_files: [
          { path: '/etc/a', content: Buffer.from([255]) },
          { path: '/etc/b', permissions: '0755' },
        ],
      },
      null,
    ],
    [
      'block',
      'the unencrypted image would expose a write_files entry that is not world-readable',
      { later: 'key', write_files: [{ path: '/etc/a', permissions: '0640' }] },
      expect.stringMatching(/^.etc.a .* is private/),
    ],
  ])('%s an upgrade of a machine with an encrypted disk if %s', (_result, _condition, keys, exposure) => {
    files.write(
      'system.img',
      Buffer.concat([Buffer.alloc(4096), ...(keys === null ? [] : [buildSettingsTrailer(keys)])]),
    )
    expect(imageExposureError(files.path('system.img'))).toEqual(exposure)
  })

  it('clear the machine’s list of user accounts if the embedded settings are empty (`{}`)', () => {
    expect(bootSystem(1, {})).toEqual([])
  })

  it('are merged into the machine’s cloud-config, and survive a later upgrade whose image embeds no settings', () => {
    bootSystem(1, CARL)
    commitEmbeddedSettings(files.directory)
    expect(written(OEM)).toEqual({ muster: { token: TOKEN, address: '192.0.2.10' }, ...CARL })
    expect(statSync(files.path(OEM)).mode & 0o777).toBe(0o600)
    expect(bootSystem(2, null)).toEqual(['carl'])
    revertEmbeddedSettings(files.directory)
    expect(bootSystem(2, null, 'passive')).toEqual(['carl'])
  })

  it('are overridden by a later edit of the machine’s cloud-config, until the next upgrade with embedded settings', () => {
    bootSystem(1, CARL)
    commitEmbeddedSettings(files.directory)
    files.write(OEM, textOf(OEM).replace('carl', 'dora'))
    commitEmbeddedSettings(files.directory)
    expect(bootSystem(1, CARL)).toEqual(['dora'])
    expect(bootSystem(2, CARL)).toEqual(['carl'])
  })

  it('leave a copy of each cloud-config that the owner wrote or edited, and of no other', () => {
    const original = textOf(OEM)
    for (const system of [1, 2]) {
      bootSystem(system, CARL)
      commitEmbeddedSettings(files.directory)
    }
    files.write(OEM, textOf(OEM).replace('carl', 'dora'))
    revertEmbeddedSettings(files.directory)

    expect(textOf(`${OEM}.before-muster`)).toBe(original)
    expect(textOf(`${OEM}.before-muster.2`)).toContain('dora')
  })

  it('are undone by an OS rollback, even if a power cut interrupted saving the settings', () => {
    bootSystem(1, CARL)
    commitEmbeddedSettings(files.directory)
    files.write('oem/carried.json', JSON.stringify({ ...written('oem/carried.json'), isWritten: false }))
    commitEmbeddedSettings(files.directory)
    revertEmbeddedSettings(files.directory)
    expect(parse(textOf(OEM))).toEqual(parse(THREE_MACHINES))
    expect(bootSystem(1, CARL)).toEqual(['carl'])
  })

  it('are not merged into the machine’s own cloud-config file if that file is invalid YAML', () => {
    bootSystem(1, CARL)
    files.write(OEM, `${HEAD}[`)
    expect(() => commitEmbeddedSettings(files.directory)).toThrow('not valid YAML')
    expect(textOf(OEM)).toBe(`${HEAD}[`)
  })

  it('fail the trial boot if they change the network configuration and the machine then reaches no other member', () => {
    const error = (...peersAlive: boolean[]) =>
      embeddedNetworkError(
        files.directory,
        peersAlive.map((alive) => ({ alive })),
      )
    bootSystem(1, CARL)
    expect([error(false), error(false, true), error()]).toEqual([
      expect.stringContaining('no other machine'),
      null,
      null,
    ])
    bootSystem(2, { network: parse(THREE_MACHINES).network })
    expect(error(false)).toBeNull()
  })
})

it('muster passes `chpasswd` entries to cloud-init without mistaking a hash or the lock marker * for a plain-text password', () => {
  const list = ['a:*', 'b:$y$j9T$salt$hash', 'c:!$6$salt$hash', 'd:', 'e:with:colon']
  expect(
    boot(
      `${HEAD}chpasswd:\n  users: [{name: f, password: yes, type: text}]\n  list: |\n    ${list.join('\n    ')}\n`,
    ),
  ).toEqual([])
  const users = [
    ['f', 'yes', 'text'],
    ['a', '!'],
    ['b', '$y$j9T$salt$hash'],
    ['c', '!'],
    ['d', '!'],
    ['e', 'with:colon', 'text'],
  ]
  expect(written(CLOUD_INIT).chpasswd).toEqual({
    expire: false,
    users: users.map(([name, password, type = 'hash']) => ({ name, password, type })),
  })
})

describe('a machine with an encrypted disk', () => {
  const CLEAR = 'run/muster-disk/clear/90_custom.yaml'
  const FILE = `${HEAD}disk_encryption: true
users: [{name: anna, passwd: s3cret, uid: 1500, sudo: false, ssh_authorized_keys: [${SSH_KEY}]}, {name: bob, passwd: $6$salt$hash}]
chpasswd: {list: "root:s3cret"}
runcmd: [echo s3cret]
network: {ethernets: {eth0: {dhcp4: true}}}`
  beforeEach(() => {
    for (const name of [CLEAR, 'run/muster-disk/device']) files.write(name, '')
    expect(boot(FILE)).toEqual([])
  })

  it('omits the network token, commands and plain-text passwords from the unencrypted copies of its cloud-config', () => {
    for (const name of [CLEAR, COPY]) {
      expect(textOf(name)).not.toMatch(/s3cret|muster1/)
      expect(textOf(name)).toContain('$6$salt$hash')
    }
  })

  it('keeps its network settings and authorised SSH keys while the disk is locked, even if the cloud-config had a syntax error at the previous boot', () => {
    const network = textOf(NETPLAN)
    expect(boot(`${FILE}}`)).not.toEqual([])
    files.write('run/muster-disk/shut', '')
    expect(boot(textOf(CLEAR))).toEqual([])
    expect(textOf(NETPLAN)).toBe(network)
    expect(textOf('run/muster-disk/authorized-keys')).toBe(`${SSH_KEY}\n`)
  })
})
