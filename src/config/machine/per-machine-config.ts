/** Derives one machine's host name, netplan and cloud-init configuration from the shared cloud-config. */
import type { Account, MachineConfig } from './machine-config.ts'
import {
  globalNetworkKeys,
  interfaceNamesForMacs,
  listNetworkEntries,
  type Network,
  type NetworkEntry,
} from './network.ts'
import { accountPassword } from './password.ts'

export interface NetworkInterface {
  readonly name: string
  /** The permanent MAC address, which stays the same even inside a bond. */
  readonly address: string
}

/** Returns the configured host name, or null. Names must be unique, because Kubernetes identifies nodes by name. */
export function configuredHostname(
  { hostname }: MachineConfig,
  machineId: string,
  interfaces: readonly NetworkInterface[],
): string | null {
  if (typeof hostname === 'string') return `${hostname}-${machineId.slice(0, 4)}`

  const matchingEntry = Object.entries(hostname ?? {}).find(([mac]) =>
    interfaces.some(({ address }) => address === mac),
  )
  return matchingEntry?.[1] ?? null
}

/**
 * Builds a lowest-priority default route, because k3s does not start without a default route. Each interface uses a
 * different metric, because netplan warns about default routes with equal metrics.
 */
const fallbackRoute = (index: number) => ({ to: '0.0.0.0/0', scope: 'link', metric: 4_294_967_294 - index })

/**
 * Returns the netplan configuration for this machine's interfaces, or null if no entry applies. Without this filter,
 * netplan would also create other machines' bonds and bridges, with their IP addresses.
 */
export function buildNetplanConfig(network: Network, interfaces: readonly NetworkInterface[]): object | null {
  const entries = listNetworkEntries(network)
  const localEntryNames = interfaceNamesForMacs(
    entries,
    interfaces.map(({ address }) => address),
  )

  // Looks up the name of a Wi-Fi interface that the user identified by MAC address, because netplan can match Wi-Fi
  // interfaces only by name.
  const interfaceName = ({ section, mac }: NetworkEntry): string | undefined =>
    section === 'wifis' ? interfaces.find(({ address }) => address === mac)?.name : undefined

  const netplanNames = new Map(
    entries
      .filter(({ name }) => localEntryNames.has(name))
      .map((entry) => [entry.name, interfaceName(entry) ?? entry.name]),
  )

  const sections: Record<string, Record<string, object>> = {}
  for (const [
    index,
    { section, name, settings, lowerInterfaces, addresses, mac, isInternal },
  ] of entries.entries()) {
    const netplanName = netplanNames.get(name)
    if (netplanName === undefined) continue

    const { dhcp4 = false, routes = [], parameters, link } = settings
    const lowerNames = lowerInterfaces.flatMap((lowerName) => netplanNames.get(lowerName) ?? [])
    const entry: Record<string, unknown> = { ...settings }

    // Fall back to a link-local address if DHCP does not answer.
    if (dhcp4 && addresses.length === 0) entry['link-local'] ??= ['ipv4', 'ipv6']
    const hasIpv4 = dhcp4 || addresses.some((address) => !address.includes(':'))
    if (hasIpv4 && !isInternal && section !== 'tunnels') entry.routes = [...routes, fallbackRoute(index)]

    if (section === 'wifis' && mac !== null) entry.match = undefined
    if (link !== undefined) entry.link = lowerNames[0]
    else if (lowerNames.length > 0) entry.interfaces = lowerNames
    if (parameters?.primary !== undefined && lowerInterfaces.includes(parameters.primary)) {
      entry.parameters = { ...parameters, primary: netplanNames.get(parameters.primary) }
    }

    sections[section] = { ...sections[section], [netplanName]: entry }
  }

  const localNetwork = { version: 2, ...globalNetworkKeys(network), ...sections }
  return Object.keys(localNetwork).length === 1 ? null : { network: localNetwork }
}

export interface UserIds {
  /** The UIDs of the accounts that are built into the image, by name. */
  readonly system: ReadonlyMap<string, number>
  /** The UID that owns each directory in /home and each configured `homedir`, by path. */
  readonly homes: ReadonlyMap<string, number>
}

const FIRST_USER_ID = 1_000
/** /usr/lib/muster/follow-image gives these IDs to the files of an account that does not exist at the moment. */
const isOrphanUid = (id: number): boolean => id >= 70_000 && id < 80_000

/**
 * Chooses a UID for each account that needs one. Accounts are recreated at each boot, but their homes persist, so an
 * account gets the UID that owns its home. A new account gets a UID that no account or home has.
 */
function chooseUids(users: readonly Account[], { system, homes }: UserIds): Map<Account, number> {
  const uids = new Map<Account, number>()
  const assignedUids = new Set([...system.values(), ...users.map(({ uid }) => uid)])
  const accounts = users.filter((user) => !user.uid && !user.system && !system.has(user.name))

  const assignUidIfFree = (account: Account, uid = 0): void => {
    if (uids.has(account) || assignedUids.has(uid) || uid < FIRST_USER_ID || isOrphanUid(uid)) return
    uids.set(account, uid)
    assignedUids.add(uid)
  }

  // Offer the owners of the existing homes first, and then the lowest free UIDs.
  for (const account of accounts) assignUidIfFree(account, homes.get(`/home/${account.name}`))
  for (const account of accounts) assignUidIfFree(account, homes.get(String(account.homedir)))
  for (const uid of homes.values()) assignedUids.add(uid)

  for (const account of accounts) {
    for (let uid = FIRST_USER_ID; !uids.has(account); uid += 1) assignUidIfFree(account, uid)
  }
  return uids
}

export function buildCloudInitConfig(
  config: MachineConfig,
  ids: UserIds,
  systemGroups: readonly string[] = [],
): object {
  const { hostname, network, disk_encryption, users = [], ...otherKeys } = config
  const uids = chooseUids(users, ids)

  // useradd creates a group named after each new account, and fails if that group already exists. In that case, use
  // `users` as the primary group. Reusing the existing group, such as `admin`, could grant unintended privileges.
  const groups = new Set([...systemGroups, ...groupNames(config.groups)])

  const primaryGroupOf = (user: Account): string | undefined => {
    for (const group of (user.groups ?? []).join(',').split(',')) groups.add(group.trim())
    return user.primary_group ?? (groups.has(user.name) && !ids.system.has(user.name) ? 'users' : undefined)
  }

  return {
    ...withoutEmptyValues(otherKeys),
    ...(otherKeys.write_files?.length && { write_files: otherKeys.write_files.map(withoutEmptyValues) }),
    // Disable password expiry. A changed password is lost at reboot, so users would have to change it after every boot.
    ...(otherKeys.chpasswd && { chpasswd: withoutEmptyValues({ ...otherKeys.chpasswd, expire: false }) }),
    users: users.map((user) => ({
      ...buildCloudInitUser(user),
      uid: uids.get(user) ?? user.uid,
      primary_group: primaryGroupOf(user),
    })),
  }
}

/** Lists the names in cloud-init's `groups`: a comma-separated string, a map of groups, or a list of either. */
const groupNames = (configuredGroups: unknown): string[] =>
  [configuredGroups ?? []]
    .flat()
    .flatMap((group) => (typeof group === 'string' ? group.split(/\s*,\s*/) : Object.keys(group ?? {})))

/** Removes empty lists and null values, which cloud-init's schema rejects. */
const withoutEmptyValues = (keys: object): object =>
  Object.fromEntries(Object.entries(keys).filter(([, value]) => [value ?? []].flat().length > 0))

/**
 * Builds a cloud-init user entry. Password login is enabled if a password is set, although cloud-init's default is off.
 */
function buildCloudInitUser(account: Account): object {
  const { passwd, hashed_passwd, plain_text_passwd, lock_passwd, sudo, groups, ...otherKeys } = account
  const password = accountPassword(account)
  return withoutEmptyValues({
    shell: '/bin/bash',
    lock_passwd: password === null || lock_passwd === true,
    ...password,
    ...otherKeys,
    groups: groups?.join(','),
    sudo: sudo?.filter((rule) => rule.toLowerCase() !== 'false'),
  })
}
