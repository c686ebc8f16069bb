/** Cloud-config fragments that start at line 3, each with the expected netplan or cloud-init error, or null. */
import { BOND_AND_WIFI, HEAD, SSH_KEY } from '../config/machine/examples.ts'

const nic = (...lines: string[]): string => ['network:\n  ethernets:\n    a:', ...lines].join('\n      ')

export const VALIDATED_FILES: readonly (readonly [label: string, text: string, error: RegExp | null])[] = [
  ['a bond and a Wi-Fi network', BOND_AND_WIFI.replace(HEAD, ''), null],
  [
    '802.1X authentication',
    nic('dhcp4: y', 'match: {driver: [e1000e, igb]}', 'auth: {key-management: 802.1x, method: peap}'),
    null,
  ],
  [
    'the NetworkManager renderer',
    'network: {renderer: NetworkManager, bridges: {br0: {}}, bonds: {b: {parameters: {gratuitious-arp: 5}}}}',
    null,
  ],
  [
    'time, locale and file settings',
    'timezone: US/Eastern\nntp: {enabled: true, ntp_client: auto}\nlocale: C\nruncmd: []\nwrite_files: [{path: /etc/a, content: }]',
    null,
  ],
  [
    'users, groups and passwords',
    'groups: [till]\nusers: [admin, {name: till, no_create_home: yes, sudo: False}]\nchpasswd: {list: ["till:s3cret"]}',
    null,
  ],
  [
    'a misspelt netplan key',
    nic('dhcp4: true', 'adresses: []'),
    /:7: network.ethernets.a.adresses: netplan: unknown key/,
  ],
  ['an IPv4 address in gateway6', nic('gateway6: 192.0.2.1'), /:6: network.ethernets.a.gateway6: netplan: /],
  [
    'conflicting DHCPv4 and DHCPv6 overrides',
    nic('dhcp4: true', 'dhcp6: true', 'dhcp4-overrides: {route-metric: 1}'),
    /:5: .*same value in both/,
  ],
  [
    'a Wi-Fi passphrase that is too short',
    BOND_AND_WIFI.replace(HEAD, '').replace('correct horse', 's3cret'),
    /:12: network.wifis.two: netplan: .*passphrase/,
  ],
  [
    'an invalid lacp-rate',
    BOND_AND_WIFI.replace(HEAD, '').replace('mode: active-backup', 'lacp-rate: 1'),
    /:8: .*lacp-rate: netplan: /,
  ],
  ['a misspelt time zone', 'timezone: Europe/berlin', /:3: timezone: cloud-init: Invalid timezone/],
  ['an unknown top-level key', 'colour: blue', /:3: colour: neither muster nor cloud-init knows/],
  [
    'an unknown key in a user entry',
    'users:\n- default\n- {name: a, passwd: s3cret, colour: blue}',
    /:5: users.1: cloud-init: .*'colour'/,
  ],
  ['an invalid sudo rule', 'users: [{name: a, sudo: true}]', /users.0: cloud-init: sudo: syntax error/],
  ['a login shell that is not installed', 'users: [{name: a, shell: /bin/fish}]', /has no \/bin\/fish/],
  [
    'a duplicate UID',
    'users: [{name: a, uid: 1500}, {name: b, uid: 1500}]',
    /users.1: cloud-init: useradd: UID 1500/,
  ],
  [
    'SSH keys for a system user',
    `users: [{name: a, system: true, ssh_authorized_keys: [${SSH_KEY}]}]`,
    /cannot be provided with system/,
  ],
  [
    'an unknown file owner',
    'write_files: [{path: /etc/a, owner: nobody-here}]',
    /write_files.0: cloud-init: Unknown user/,
  ],
]
