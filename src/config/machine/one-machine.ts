/** What a cloud-config for all machines means for one of them: its name, and what netplan and cloud-init get. */
import type { Account, MachineConfig } from './machine-config.ts'
import { besideEntries, entriesOf, type Network, type NetworkEntry, namesOn } from './network.ts'
import { passwordOf } from './password.ts'

export interface NetworkInterface {
  readonly name: string
  /** The one that it was made with, also inside a bond. */
  readonly address: string
}

/** Null if the file gives this machine no name. Kubernetes takes two nodes of the same name for one. */
export function nameOf(
  { hostname }: MachineConfig,
  machineId: string,
  cards: readonly NetworkInterface[],
): string | null {
  if (typeof hostname === 'string') return `${hostname}-${machineId.slice(0, 4)}`
  const found = Object.entries(hostname ?? {}).find(([card]) => cards.some(({ address }) => address === card))
  return found?.[1] ?? null
}

/**
 * As in 80-dhcp.network: k3s does not start without a default route. Any other one wins over this. The metrics are the
 * highest that netplan takes, which complains of equal ones.
 */
const lastRoute = (index: number) => ({ to: '0.0.0.0/0', scope: 'link', metric: 4_294_967_294 - index })

/**
 * Only the entries for this machine's cards, or null if there are none. netplan would also make the bonds and bridges of
 * other machines, and give them those machines' addresses.
 */
export function netplanOf(network: Network, cards: readonly NetworkInterface[]): object | null {
  const entries = entriesOf(network)
  const here = namesOn(
    entries,
    cards.map(({ address }) => address),
  )
  // netplan finds a Wi-Fi card only by its name.
  const interfaceName = ({ section, card }: NetworkEntry): string | undefined =>
    section === 'wifis' ? cards.find(({ address }) => address === card)?.name : undefined
  const names = new Map(
    entries
      .filter(({ name }) => here.has(name))
      .map((entry) => [entry.name, interfaceName(entry) ?? entry.name]),
  )
  const sections: Record<string, Record<string, object>> = {}
  for (const [index, { section, name, settings, lower, addresses, card, isInternal }] of entries.entries()) {
    const called = names.get(name)
    if (called === undefined) continue
    const { dhcp4 = false, routes = [], parameters, link } = settings
    const below = lower.flatMap((each) => names.get(each) ?? [])
    sections[section] = {
      ...sections[section],
      [called]: {
        // Without an answer from DHCP the machine chooses an address itself.
        ...(dhcp4 && addresses.length === 0 && { 'link-local': ['ipv4', 'ipv6'] }),
        ...settings,
        ...(!isInternal &&
          section !== 'tunnels' &&
          (dhcp4 || addresses.some((each) => !each.includes(':'))) && {
            routes: [...routes, lastRoute(index)],
          }),
        ...(section === 'wifis' && card !== null && { match: undefined }),
        ...(link === undefined ? below.length > 0 && { interfaces: below } : { link: below[0] }),
        ...(parameters?.primary !== undefined &&
          lower.includes(parameters.primary) && {
            parameters: { ...parameters, primary: names.get(parameters.primary) },
          }),
      },
    }
  }
  const own = { version: 2, ...besideEntries(network), ...sections }
  return Object.keys(own).length === 1 ? null : { network: own }
}

export interface UserIds {
  /** The accounts that the system has by itself. */
  readonly system: ReadonlyMap<string, number>
  /** The owners of the directories in /home. */
  readonly homes: ReadonlyMap<string, number>
}

const FIRST_USER_ID = 1_000

export function cloudInitOf(
  config: MachineConfig,
  ids: UserIds,
  systemGroups: readonly string[] = [],
): object {
  const { hostname, network, disk_encryption, users = [], ...rest } = config
  // /etc/passwd is new at each boot and /home is not. So an account gets the ID of its files, and never that of another's.
  const taken = new Set([...ids.system.values(), ...ids.homes.values(), ...users.map(({ uid }) => uid)])
  const idOf = ({ name, uid, system }: Account): number | undefined => {
    if (uid !== undefined || system === true || ids.system.has(name)) return uid
    const owner = ids.homes.get(name) ?? 0
    if (owner >= FIRST_USER_ID && ![...ids.system.values()].includes(owner)) return owner
    let free = FIRST_USER_ID
    while (taken.has(free)) free += 1
    taken.add(free)
    return free
  }
  // useradd makes a group of the account's name, and fails if there is one. Joining that one could give rights: `admin`.
  const groups = new Set([...systemGroups, ...groupNames(config.groups)])
  const groupOf = (user: Account): string | undefined => {
    for (const group of (user.groups ?? []).join(',').split(',')) groups.add(group.trim())
    return user.primary_group ?? (groups.has(user.name) && !ids.system.has(user.name) ? 'users' : undefined)
  }
  return {
    ...withoutEmpty(rest),
    ...(rest.write_files?.length && { write_files: rest.write_files.map(withoutEmpty) }),
    // Else each boot would demand a new password, and forget it.
    ...(rest.chpasswd && { chpasswd: withoutEmpty({ ...rest.chpasswd, expire: false }) }),
    users: users.map((user) => ({ ...accountOf(user), uid: idOf(user), primary_group: groupOf(user) })),
  }
}

/** cloud-init takes a text with commas, a map of groups to members, or a list of both. */
const groupNames = (given: unknown): string[] =>
  [given ?? []]
    .flat()
    .flatMap((each) => (typeof each === 'string' ? each.split(/\s*,\s*/) : Object.keys(each ?? {})))

/** cloud-init's schema refuses an empty list, and a key without a value. */
const withoutEmpty = (keys: object): object =>
  Object.fromEntries(Object.entries(keys).filter(([, value]) => [value ?? []].flat().length > 0))

/** By itself cloud-init would lock a password. An account without one is always locked, and its SSH keys still work. */
function accountOf(account: Account): object {
  const { passwd, hashed_passwd, plain_text_passwd, lock_passwd, sudo, groups, ...rest } = account
  const password = passwordOf(account)
  return withoutEmpty({
    shell: '/bin/bash',
    lock_passwd: password === null || lock_passwd === true,
    ...password,
    ...rest,
    groups: groups?.join(','),
    sudo: sudo?.filter((rule) => rule.toLowerCase() !== 'false'),
  })
}
