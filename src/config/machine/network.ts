/**
 * The `network:` block, in netplan's form: cards, and the bonds, VLANs and bridges on top of them. The laptop has no
 * netplan, so the names of its keys (1.1) and the usual mistakes are checked here. netplan has the last word at the boot.
 */
import { isIP } from 'node:net'
import ipaddr from 'ipaddr.js'
import type * as z from 'zod'
import {
  between,
  cardAddress,
  flag,
  listOf,
  mapOf,
  matching,
  named,
  oneOf,
  type Refuse,
  refusing,
  text,
  textThat,
  unchecked,
} from './values.ts'

const isRange = (given: string): boolean => isIP(given.split('/')[0] ?? '') !== 0 && ipaddr.isValidCIDR(given)

const ip = textThat((given) => isIP(given) !== 0, 'is not an IP address', 'write it such as 192.0.2.1')
const ownAddress = textThat(
  isRange,
  'is not an address with the length of its network',
  'write it such as 192.0.2.11/24',
)
const texts = (keys: string) => unchecked(text.optional(), keys)
const flags = (keys: string) => unchecked(flag.optional(), keys)

const route = mapOf({
  ...texts('from metric mtu scope table type advertised-mss advertised-receive-window congestion-window'),
  to: textThat(
    (given) => given === 'default' || isRange(given) || isIP(given) !== 0,
    'is not a network',
    'write default, or a network such as 198.51.100.0/24',
  ),
  via: ip.optional(),
  'on-link': flag.optional(),
})

const dhcpOverrides = mapOf({
  ...flags('use-dns use-ntp use-hostname use-mtu use-routes send-hostname'),
  ...texts('hostname route-metric use-domains'),
})

const ANY_LINK = {
  ...flags('accept-ra critical emit-lldp ignore-carrier ipv6-privacy optional'),
  ...texts('activation-mode dhcp-identifier ipv6-address-generation ipv6-address-token ipv6-mtu macaddress'),
  addresses: listOf(ownAddress).optional(),
  dhcp4: flag.optional(),
  dhcp6: flag.optional(),
  'dhcp4-overrides': dhcpOverrides.optional(),
  'dhcp6-overrides': dhcpOverrides.optional(),
  gateway4: ip.optional(),
  gateway6: ip.optional(),
  'link-local': listOf(oneOf('ipv4', 'ipv6')).optional(),
  mtu: between(68, 65_535).optional(),
  nameservers: mapOf({ addresses: listOf(ip).optional(), search: listOf(text).optional() }).optional(),
  routes: listOf(route).optional(),
  'routing-policy': listOf(mapOf(texts('from to table priority mark type-of-service'))).optional(),
}

const CARD = {
  ...ANY_LINK,
  ...flags(`wakeonlan receive-checksum-offload transmit-checksum-offload tcp-segmentation-offload
    tcp6-segmentation-offload generic-segmentation-offload generic-receive-offload large-receive-offload`),
}

/** The kernel's limit. */
const linkName = matching(
  /^[\w.-]{1,15}$/,
  'cannot be the name of a network interface',
  'use at most 15 letters, digits, dots and dashes',
)

const ethernet = mapOf({
  ...CARD,
  match: mapOf({ ...texts('name driver'), macaddress: cardAddress.optional() }).optional(),
  'set-name': linkName.optional(),
})

const accessPoint = mapOf({
  ...texts('band bssid channel'),
  hidden: flag.optional(),
  password: matching(
    /^([ -~]{8,63}|[0-9a-f]{64})$/i,
    'cannot be the password of a Wi-Fi',
    'it has 8 to 63 characters of ASCII, or 64 hexadecimal digits',
  ).optional(),
  auth: mapOf(
    texts(`key-management method password identity anonymous-identity ca-certificate client-certificate client-key
      client-key-password phase2-auth`),
  ).optional(),
})

const wifi = mapOf({
  ...CARD,
  ...texts('regulatory-domain'),
  match: mapOf({ macaddress: cardAddress }).optional(),
  'access-points': named(text, accessPoint),
})

const bond = mapOf({
  ...ANY_LINK,
  interfaces: listOf(text),
  parameters: mapOf({
    ...texts(`lacp-rate mii-monitor-interval min-links transmit-hash-policy ad-select all-members-active arp-interval
      arp-validate arp-all-targets up-delay down-delay fail-over-mac-policy gratuitous-arp packets-per-member
      primary-reselect-policy resend-igmp learn-packet-interval`),
    'arp-ip-targets': listOf(ip).optional(),
    mode: oneOf(
      ...['active-backup', '802.3ad', 'balance-rr', 'balance-xor', 'balance-tlb', 'balance-alb', 'broadcast'],
    ).optional(),
    primary: text.optional(),
  }).optional(),
})

const bridge = mapOf({
  ...ANY_LINK,
  interfaces: listOf(text),
  parameters: mapOf(texts('ageing-time priority forward-delay hello-time max-age stp')).optional(),
})

const vlan = mapOf({ ...ANY_LINK, id: between(0, 4_094), link: text })

const entryName = matching(
  /^[\w.-]+$/,
  'cannot be the name of an entry',
  'use letters, digits, dots and dashes',
)

const sections = mapOf({
  version: oneOf('2').optional(),
  renderer: oneOf('networkd').optional(),
  ethernets: named(entryName, ethernet).optional(),
  wifis: named(entryName, wifi).optional(),
  bonds: named(linkName, bond).optional(),
  bridges: named(linkName, bridge).optional(),
  vlans: named(linkName, vlan).optional(),
})

export type Network = z.output<typeof sections>

export const networkSchema = sections.superRefine((network, context) => {
  const entries = entriesOf(network)
  checkNames(entries, refusing(context))
  for (const entry of entries) checkGateways(entry, refusing(context))
})

type Settings = z.output<z.ZodObject<typeof ANY_LINK>>

export interface NetworkEntry {
  readonly section: 'ethernets' | 'wifis' | 'bonds' | 'bridges' | 'vlans'
  readonly name: string
  readonly settings: Settings
  /** The address of its card, if it names one. */
  readonly card: string | null
  /** The entries that it lies on. */
  readonly lower: readonly string[]
}

export function entriesOf(network: Network): NetworkEntry[] {
  const all = <Given extends Settings>(
    section: NetworkEntry['section'],
    given: Readonly<Record<string, Given>> = {},
    more: (settings: Given) => { readonly card?: string | undefined; readonly lower?: readonly string[] },
  ): NetworkEntry[] =>
    Object.entries(given).map(([name, settings]) => {
      const { card = null, lower = [] } = more(settings)
      return { section, name, settings, card, lower }
    })
  return [
    ...all('ethernets', network.ethernets, ({ match }) => ({ card: match?.macaddress })),
    ...all('wifis', network.wifis, ({ match }) => ({ card: match?.macaddress })),
    ...all('bonds', network.bonds, ({ interfaces }) => ({ lower: interfaces })),
    ...all('bridges', network.bridges, ({ interfaces }) => ({ lower: interfaces })),
    ...all('vlans', network.vlans, ({ link }) => ({ lower: [link] })),
  ]
}

/** The names of the entries that count on a machine with these cards. A bond needs only one of its cards. */
export function namesOn(entries: readonly NetworkEntry[], cards: readonly string[]): ReadonlySet<string> {
  const names = new Set<string>()
  for (let before = -1; before < names.size; ) {
    before = names.size
    for (const { name, card, lower } of entries) {
      const isHere = card === null ? lower.length === 0 : cards.includes(card)
      if (isHere || lower.some((each) => names.has(each))) names.add(name)
    }
  }
  return names
}

function checkNames(entries: readonly NetworkEntry[], refuse: Refuse): void {
  const names = entries.map(({ name }) => name)
  for (const [index, { section, name, card, lower }] of entries.entries()) {
    const earlier = entries.slice(0, index)
    if (earlier.some((other) => other.name === name))
      refuse([section, name], 'is also the name of another entry', 'give each entry a name of its own')
    const same = earlier.find((other) => card !== null && other.card === card)
    if (same !== undefined)
      refuse(
        [section, name, 'match', 'macaddress'],
        `is also the card of ${same.name}`,
        'name each card in one entry',
      )
    for (const [place, each] of lower.entries()) {
      if (each !== name && names.includes(each)) continue
      const path = section === 'vlans' ? ['link'] : ['interfaces', place]
      const others = names.filter((other) => other !== name).join(', ')
      const hint = others === '' ? 'add an entry for the card below `ethernets:`' : `name one of ${others}`
      refuse([section, name, ...path], 'is not the name of another entry', hint)
    }
  }
}

/** The kernel takes no route through a gateway that it cannot reach, and nothing else would say so. */
function checkGateways({ section, name, settings }: NetworkEntry, refuse: Refuse): void {
  const { addresses = [], routes = [], gateway4, dhcp4 } = settings
  if (dhcp4 === true) return
  const ranges = addresses.filter((each) => !each.includes(':')).map((each) => ipaddr.IPv4.parseCIDR(each))
  const check = (gateway: string | undefined, ...path: readonly PropertyKey[]): void => {
    if (gateway === undefined || isIP(gateway) !== 4) return
    if (ranges.some((range) => ipaddr.IPv4.parse(gateway).match(range))) return
    const hint = 'correct the gateway or `addresses`; if both are right, give the route `on-link: true`'
    refuse([section, name, ...path], 'is in none of the networks of this entry’s addresses', hint)
  }
  check(gateway4, 'gateway4')
  for (const [index, each] of routes.entries())
    if (each['on-link'] !== true) check(each.via, 'routes', index, 'via')
}

/**
 * For a file that several machines get: no two of them may have the same address.
 * @param shared the cluster's `address`
 */
export function checkAddresses(network: Network, shared: string | null, refuse: Refuse): void {
  const entries = entriesOf(network)
  const everywhere = namesOn(entries, [])
  const holders = new Map(shared === null ? [] : [[shared, 'the servers, as muster.address']])
  for (const { section, name, settings } of entries) {
    for (const [index, range] of (settings.addresses ?? []).entries()) {
      const path = [section, name, 'addresses', index]
      const address = ipaddr.parseCIDR(range)[0].toString()
      const holder = holders.get(address)
      if (everywhere.has(name))
        refuse(
          path,
          'would be the address of every machine',
          'give each machine an entry of its own, and name its card there: `match: {macaddress: …}`',
        )
      else if (holder !== undefined) refuse(path, `is also the address of ${holder}`, 'choose a free one')
      holders.set(address, name)
    }
  }
}
