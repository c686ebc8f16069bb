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

export const hostsAs = (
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
  'etc/{chrony,chrony/chrony,ntp,ntpsec/ntp}.conf',
  '{etc/chrony/sources.d,run/chrony-dhcp}/*.sources',
]

/** Returns the IP addresses, except those on loopback, in the parts of the files that match the pattern. */
const addressesIn = (root: string, files: readonly string[], pattern: RegExp): string[] =>
  files
    .flatMap((file) => readTextOrNull(join(root, file))?.match(pattern) ?? [])
    .flatMap((part) => part.split(/[\s=]+/))
    .filter((word) => isIP(word) !== 0 && !/^(127\.|::1$)/.test(word))

export const nameServers = (root: string): string[] =>
  addressesIn(root, RESOLVER_FILES, /^nameserver\s+\S+/gm)

export function systemHosts(root: string): KnownHost[] {
  const timeServerFiles = globSync(TIME_SERVER_FILES, { cwd: root })
  return [
    ...hostsAs('server', 'name server', nameServers(root)),
    ...hostsAs(
      'optional',
      'time server',
      addressesIn(root, timeServerFiles, /^(NTP *=|server|pool)[^#\n]*/gm),
    ),
    ...hostsAs('optional', 'file server', addressesIn(root, ['etc/fstab'], /(?<=^|^\/\/)[\d.]+(?=[:/])/gm)),
    ...hostsAs('optional', '/etc/hosts entry', addressesIn(root, ['etc/hosts'], /^(?!.*\.muster\b)\S+/gm)),
  ]
}

const LOOKUP_MS = 1_000

/** Returns the hosts' addresses. Only the names of required servers are looked up, to keep the start fast. */
export async function resolveHosts(hosts: readonly KnownHost[]): Promise<AddressUse[]> {
  const resolver = new Resolver({ timeout: LOOKUP_MS, tries: 1 })
  const addressesOf = async ({ kind, host }: KnownHost): Promise<string[]> => {
    if (isIP(host) !== 0) return [host]
    return kind === 'server' ? await resolver.resolve4(host).catch(() => []) : []
  }
  const uses = hosts.map(async (known) =>
    (await addressesOf(known)).map((address) => ({
      kind: known.kind,
      role: known.role,
      cidr: asCidr(address),
    })),
  )
  return (await Promise.all(uses)).flat()
}
