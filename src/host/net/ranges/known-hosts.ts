/** Lists the hosts in the system's configuration. Most have no route of their own. */
import { Resolver } from 'node:dns/promises'
import { globSync } from 'node:fs'
import { isIP } from 'node:net'
import { join } from 'node:path'
import { readTextOrNull } from '../../base/files/read.ts'
import { type AddressUse, asCidr } from './conflicts.ts'

export interface KnownHost extends Pick<AddressUse, 'kind' | 'role'> {
  /** An IP address or a DNS name. */
  readonly host: string
}

export const toKnownHosts = (
  kind: KnownHost['kind'],
  role: string,
  hosts: readonly (string | undefined)[],
): KnownHost[] => [...new Set(hosts)].flatMap((host) => (host ? { kind, role, host } : []))

/** The system's resolver files. The last two have the upstream servers of a resolver on loopback. */
const RESOLVER_FILES = [
  'etc/resolv.conf',
  'run/systemd/resolve/resolv.conf',
  'run/NetworkManager/no-stub-resolv.conf',
]
const TIME_SERVER_FILES = [
  '{etc,run}/systemd/timesyncd.conf{,.d/*.conf}',
  'run/systemd/netif/state',
  'etc/{chrony,chrony/chrony,chrony/conf.d/*,ntp,ntpsec/ntp,ntpd}.conf',
  '{etc/chrony/sources.d,run/chrony-dhcp}/*.sources',
]
/** Matches the hosts in those files. A pool that is given by name is left out, because it is a public default. */
const TIME_SERVER_PATTERN = /(?<=^NTP *=)[^#\n]*|(?<=^server\s+)\S+|(?<=^pool\s+)[\d.]+(?!\S)/gm
/** Matches the hosts in /etc/fstab (`HOST:/PATH` and `//HOST/SHARE`) and in the options of mounted shares. */
const FILE_SERVER_PATTERN = /^[\w.-]+(?=:\/)|(?<=^\/\/)[\w.-]+|(?<=,addr=)[\d.]+/gm
/** Matches the endpoints of the registry mirrors in k3s' registries.yaml. */
const REGISTRY_MIRROR_PATTERN = /(?<=^[^#\n]*https?:\/\/)[\w.-]+/gm

/** Returns the hosts, except those on loopback, that the pattern matches in the files. */
const findHostsInFiles = (root: string, files: readonly string[], pattern: RegExp): string[] =>
  files
    .flatMap((file) => readTextOrNull(join(root, file))?.match(pattern) ?? [])
    .flatMap((part) => part.trim().split(/\s+/))
    .filter((host) => !/^(127\.|::1$|localhost$)/.test(host))

const isAddress = (host: string): boolean => isIP(host) !== 0

export const nameServers = (root: string): string[] =>
  findHostsInFiles(root, RESOLVER_FILES, /(?<=^nameserver\s+)\S+/gm).filter(isAddress)

export function systemHosts(root: string): KnownHost[] {
  const timeServerFiles = globSync(TIME_SERVER_FILES, { cwd: root })
  const hostsFileEntries = findHostsInFiles(root, ['etc/hosts'], /^(?!.*\.muster\b)\S+/gm).filter(isAddress)
  return [
    ...toKnownHosts('server', 'name server', nameServers(root)),
    ...toKnownHosts('optional', 'time server', findHostsInFiles(root, timeServerFiles, TIME_SERVER_PATTERN)),
    ...toKnownHosts(
      'optional',
      'file server',
      findHostsInFiles(root, ['etc/fstab', 'proc/self/mountinfo'], FILE_SERVER_PATTERN),
    ),
    ...toKnownHosts(
      'optional',
      'registry mirror',
      findHostsInFiles(root, ['etc/rancher/k3s/registries.yaml'], REGISTRY_MIRROR_PATTERN),
    ),
    ...toKnownHosts('optional', '/etc/hosts entry', hostsFileEntries),
  ]
}

/** Lists the other ends of the established IPv4 TCP connections, such as an operator's SSH session. */
export function connectedHosts(root: string): KnownHost[] {
  // The kernel prints each address as a little-endian number. The state 01 means established.
  const hexAddresses =
    readTextOrNull(join(root, 'proc/net/tcp'))?.match(/[\dA-F]{8}(?=:[\dA-F]{4} 01 )/g) ?? []
  const addresses = hexAddresses.map((hex) => Buffer.from(hex, 'hex').reverse().join('.'))
  return toKnownHosts('optional', 'connected host', addresses)
}

const LOOKUP_TIMEOUT_MS = 1_000

const lookUpInDns = (name: string): Promise<string[]> =>
  new Resolver({ timeout: LOOKUP_TIMEOUT_MS, tries: 1 }).resolve4(name)

/** Returns the hosts' addresses. A name that does not resolve is left out. */
export async function resolveHosts(hosts: readonly KnownHost[], lookUp = lookUpInDns): Promise<AddressUse[]> {
  const uses = hosts.map(async ({ kind, role, host }) => {
    const addresses = isAddress(host) ? [host] : await lookUp(host).catch(() => [])
    return addresses.map((address) => ({ kind, role, cidr: asCidr(address) }))
  })
  return (await Promise.all(uses)).flat()
}
