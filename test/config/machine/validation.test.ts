import { afterAll, describe, expect, it } from 'vitest'
import { readDiskConfig } from '../../../src/config/image/disk-config.ts'
import { run } from '../../cli/run.ts'
import { makeFiles, TOKEN } from '../config-files.ts'
import { BOND_AND_WIFI, HEAD, SSH_KEY, THREE_MACHINES } from './examples.ts'

const files = makeFiles()
afterAll(() => files.remove())

const read = (text: string | Uint8Array, isAlone = false) =>
  readDiskConfig(files.write('shop.yaml', text), isAlone, {})
const errors = (text: string): string[] =>
  read(text).machineErrors.map(({ line, key, message, hint }) => `${line}: ${key}: ${message}; ${hint}`)
const nic = (more: string): string =>
  `network: {ethernets: {a: {match: {macaddress: 52:54:00:00:00:01}, ${more}}}}`

describe('validation of a cloud-config’s machine settings', () => {
  it('accepts the manual’s examples, even in UTF-16 with CRLF', () => {
    expect(errors(THREE_MACHINES)).toEqual([])
    expect(errors(BOND_AND_WIFI)).toEqual([])
    const saved = Buffer.from(`\ufeff${THREE_MACHINES.replaceAll('\n', '\r\n')}`, 'utf16le')
    expect(read(saved)).toMatchObject({ machineErrors: [], hasLogin: true })
  })

  it.each([
    [
      '`timezone` for the misspelt key `timzone`',
      'timzone: UTC',
      '3: timzone: nothing reads this key; did you mean timezone?',
    ],
    [
      '`muster.address` if `address` is written at the top level',
      'address: 192.0.2.10',
      '3: address: nothing reads this key; did you mean muster.address?',
    ],
    [
      '`ssh_authorized_keys` for the misspelt key `ssh_authorised_keys`',
      'users:\n- name: anna\n  ssh_authorised_keys: []',
      '5: users.0.ssh_authorised_keys: nothing reads this key; did you mean ssh_authorized_keys?',
    ],
  ])('suggests %s', (_label, text, error) => {
    expect(errors(`${HEAD}${text}`)).toEqual([error])
  })

  it.each([
    [
      'the `stages` key, which works only on Kairos',
      'stages: {}',
      'stages: cannot work in muster’s image; this key is for Kairos',
    ],
    ['a `users` value that is not a list', 'users: {anna: {}}', 'users: must be a list'],
    ['a user without a name', 'users: [{groups: [admin]}]', 'users.0.name: is missing'],
    ['a GitHub user name as an SSH key', 'ssh_authorized_keys: ["github:anna"]', 'is not a public SSH key'],
    ['an invalid hostname', 'hostname: Shop.example', 'hostname: cannot be the name of a machine'],
    [
      'a MAC address written with hyphens',
      'hostname: {52-54-00-00-00-01: a}',
      'hostname.52-54-00-00-00-01: is not a MAC address',
    ],
    [
      'the same hostname for two MAC addresses',
      'hostname: {52:54:00:00:00:01: a, 52:54:00:00:00:02: a}',
      'has the same name as another MAC address',
    ],
    [
      'a write_files entry in the read-only directory /usr/bin',
      'write_files: [{path: /etc/../usr/bin/x}]',
      'is not in a writable directory',
    ],
    [
      'a write_files entry that puts the network token in a world-readable file',
      `write_files: [{path: /etc/x, content: ${TOKEN}}]`,
      'has the token in a file that every account can read',
    ],
    ['a runcmd entry that YAML parses as a map', 'runcmd:\n- echo a: b', '4: runcmd.0: is not a command'],
    [
      '`reboot` in runcmd, which would cause a reboot loop',
      'runcmd: [date, reboot]',
      'runcmd.1: runs at every boot',
    ],
    [
      '`shutdown -r` in bootcmd, which would cause a reboot loop',
      'bootcmd: [[/sbin/shutdown, -r, now]]',
      'bootcmd.0: runs at every boot',
    ],
    ['a runcmd line ending in a reboot', 'runcmd: [sleep 5 && sudo systemctl reboot]', 'runs at every boot'],
    [
      'a chpasswd entry that requests a generated password with the keyword RANDOM',
      'chpasswd: {list: ["anna:RANDOM"]}',
      'chpasswd.list.0: would show a new random password',
    ],
    [
      'a plain-text chpasswd password without `type: text`',
      'chpasswd: {users: [{name: anna, password: open}]}',
      'add `type: text`',
    ],
    ['a chpasswd entry without a password', 'chpasswd: {list: [anna]}', 'write NAME:PASSWORD'],
    [
      'the placeholder "x" as a user’s password',
      'users:\n- default\n- {name: a, passwd: x}',
      '5: users.1.passwd: looks like a placeholder',
    ],
    [
      'a password hash with a {CRYPT} prefix',
      'chpasswd: {list: "a:{CRYPT}$6$salt$hash"}',
      '3: chpasswd.list.0: looks like a placeholder',
    ],
    ['a top-level `password` key', 'password: open', 'there is no default account'],
    [
      '`ssh-import-id`, because machines do not download SSH keys',
      'users: [{name: a, ssh-import-id: [gh:a]}]',
      'machines do not download SSH keys',
    ],
    [
      'top-level SSH keys if root is disabled and there is no other account',
      `disable_root: true\nssh_authorized_keys: [${SSH_KEY}]`,
      'give those keys to an account',
    ],
    [
      'a `network` block in cloud-init’s older version 1 format',
      'network: {version: 1}',
      'network.version: is cloud-init’s older format',
    ],
    [
      'an IP address without a prefix length',
      nic('addresses: [192.0.2.11]'),
      'the value is not an IP address with a prefix length',
    ],
    ['an `addresses` value that is not a list', nic('addresses: 192.0.2.11/24'), 'addresses: must be a list'],
    ['a default route without a gateway', nic('routes: [{to: default}]'), 'routes.0: has no gateway'],
    ['a dhcp4 value that is not a boolean', nic('dhcp4: ja'), 'is neither true nor false'],
    [
      'a gateway outside the interface’s subnets',
      nic('addresses: [192.0.2.11/24], gateway4: 192.0.3.1'),
      'gateway4: is outside the subnets',
    ],
    [
      'a static IP address without `match.macaddress`, because every machine would get that address',
      'network: {ethernets: {eth0: {addresses: [192.0.2.11/24]}}}',
      'would be the address of every machine',
    ],
    [
      'a VLAN on an undefined interface',
      'network: {ethernets: {a: {}}, vlans: {v: {id: 7, link: b}}}',
      'link: is not the name of another entry',
    ],
    [
      'an interface name longer than 15 characters',
      'network: {ethernets: {a: {}}, bonds: {bond-of-machine-1: {interfaces: [a]}}}',
      'at most 15',
    ],
  ])('rejects %s', (_, text, error) => {
    expect(errors(`${HEAD}${text}`)).toEqual([expect.stringContaining(error)])
  })

  it.each([
    [
      'two machines have the same static IP address',
      '192.0.2.12/24',
      '192.0.2.11/24',
      'is also the address of one',
    ],
    [
      'a machine’s static IP address is also the cluster’s shared address',
      '192.0.2.12/24',
      '192.0.2.10/24',
      'is also the address of the servers',
    ],
    [
      'two network entries match the same MAC address',
      '{macaddress: "52:54:00:00:00:02"}',
      '{macaddress: "52:54:00:00:00:01"}',
      'is also the MAC address of one',
    ],
  ])('reports an error if %s', (_label, right, wrong, error) => {
    expect(errors(THREE_MACHINES.replace(right, wrong))).toEqual([expect.stringContaining(error)])
  })

  it.each<[string, string, string[]]>([
    [
      'warns if `locale` is set or `users` contains cloud-init’s `default` entry',
      'locale: de_DE.UTF-8\nusers: [default]',
      ['locale', 'users.0'],
    ],
    [
      'accepts a gateway that is reached through a link-scope route',
      nic(
        'addresses: [192.0.2.11/32], routes: [{to: 192.0.3.1, scope: link}, {to: default, via: 192.0.3.1}]',
      ),
      [],
    ],
    [
      'accepts an IP address that has netplan options such as `lifetime`',
      'network: {bridges: {vms: {addresses: [{10.1.0.1/24: {lifetime: 0}}]}}}',
      [],
    ],
    [
      'warns about a plain-text password in passwd, but not in plain_text_passwd',
      'users: [{name: a, passwd: open}, {name: b, plain_text_passwd: x}]',
      ['users.0.passwd'],
    ],
    ['warns if `package_update: true` is set', 'package_update: true', ['package_update']],
    [
      'warns about runcmd entries that install packages or k3s',
      'runcmd: [apt-get -y install htop, "curl -sfL https://get.k3s.io | sh -"]',
      ['runcmd.0', 'runcmd.1'],
    ],
    [
      'accepts a runcmd entry that reboots only conditionally, as in `test -e FILE || reboot`',
      'runcmd: ["test -e /srv/done || reboot", reboot-notifier]',
      [],
    ],
    ['accepts an empty ssh_authorized_keys', 'users:\n- name: anna\n  ssh_authorized_keys:', []],
  ])('%s', (_, text, keys) => {
    expect(read(`${HEAD}${text}`)).toMatchObject({
      machineErrors: [],
      review: { warnings: keys.map((key) => ({ key })) },
    })
  })

  it('reports its errors in the output of `muster config check FILE`', async () => {
    const { code, stdout } = await run(['config', 'check', files.write('a.yaml', `${HEAD}runcmd: [reboot]`)])
    expect(stdout).toMatch(
      /`muster image build` would refuse the file:\n.*a.yaml:3: runcmd.0: runs at every boot/,
    )
    expect(stdout).toMatch(/not checked: .*validation by netplan and cloud-init/)
    expect(code).toBe(0)
    const twice = files.write('b.yaml', THREE_MACHINES.replace('.12/24', '.11/24'))
    expect((await run(['config', 'check', twice])).stdout).toContain('is also the address of one')
  })

  it('accepts a static IP address without `match.macaddress` if the cluster has only one machine', () => {
    const text = `${HEAD}network: {ethernets: {eth0: {addresses: [192.0.2.11/24]}}}`
    expect(read(text, true).machineErrors).toEqual([])
  })

  it.each([
    ['nobody can log in if the only user has no password or SSH key', 'users: [anna]', false],
    [
      'nobody can log in if the only user has a password but sets `lock_passwd: yes`',
      'users: [{name: anna, passwd: open, lock_passwd: yes}]',
      false,
    ],
    ['login is possible if a user has a password', 'users: [{name: anna, passwd: open}]', true],
    [
      'nobody can log in if the only user’s password is the lock marker "*"',
      'users: [{name: anna, passwd: "*"}]',
      false,
    ],
    [
      'login is possible if the top-level ssh_authorized_keys lists a key',
      `ssh_authorized_keys: [${SSH_KEY}]`,
      true,
    ],
  ])('reports that %s', (_, text, hasLogin) => {
    expect(read(`${HEAD}${text}`)).toMatchObject({ machineErrors: [], hasLogin })
  })
})
