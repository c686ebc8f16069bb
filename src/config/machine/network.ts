/**
 * Parses the `network:` block of a cloud-config, which is in netplan format. muster reads only enough to tell which
 * interfaces belong to which machine, and to catch mistakes that netplan overlooks. netplan validates the rest.
 */
import { isIP } from 'node:net'
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import {
  flag,
  issueReporter,
  listSchema,
  macAddressSchema,
  namedMapSchema,
  openMapSchema,
  type ReportIssue,
  text,
  textMatching,
  validatedText,
} from './values.ts'

const isCidr = (value: string): boolean => isIP(value.split('/')[0] ?? '') !== 0 && ipaddr.isValidCIDR(value)

/** Returns the CIDR of an `addresses` item. An address with options, such as a label, is written as a map key. */
const cidrOfAddressItem = (value: unknown): string =>
  typeof value === 'string' ? value : (Object.keys(value ?? {})[0] ?? '')

const addressItemSchema = z.unknown().refine((value) => isCidr(cidrOfAddressItem(value)), {
  message: 'the value is not an IP address with a prefix length',
  params: { hint: 'use CIDR notation, such as 192.0.2.11/24' },
  abort: true,
})

/** An interface name within the kernel's length limit. muster checks the length, because netplan only warns. */
const linkName = textMatching(
  /^[^\s/:]{1,15}$/,
  'cannot be the name of a network interface',
  'use at most 15 letters, digits, dots and dashes',
)

/** Drops netplan's `renderer` key, because the OS image has only systemd-networkd and no NetworkManager. */
const withoutRenderer = <Inner extends z.ZodType>(innerSchema: Inner) =>
  z.preprocess((value) => {
    if (typeof value !== 'object' || value === null || !('renderer' in value)) return value
    const { renderer: _, ...otherKeys } = value
    return otherKeys
  }, innerSchema)

const entrySchema = withoutRenderer(
  openMapSchema({
    match: openMapSchema({ macaddress: macAddressSchema }),
    'set-name': linkName,
    interfaces: listSchema(text),
    link: text,
    parameters: openMapSchema({ primary: text }),
    dhcp4: flag,
    addresses: listSchema(addressItemSchema),
    gateway4: text,
    routes: listSchema(openMapSchema({ to: text, via: text, 'on-link': flag })),
  }),
)

const devicesSchema = withoutRenderer(namedMapSchema(text, entrySchema))
const virtualLinksSchema = withoutRenderer(namedMapSchema(linkName, entrySchema))
const SECTIONS = {
  ethernets: devicesSchema,
  wifis: devicesSchema,
  bonds: virtualLinksSchema,
  bridges: virtualLinksSchema,
  vlans: virtualLinksSchema,
  tunnels: virtualLinksSchema,
  vrfs: virtualLinksSchema,
  'dummy-devices': virtualLinksSchema,
}

const sectionsSchema = openMapSchema({
  ...SECTIONS,
  version: validatedText(
    (value) => value !== '1',
    'is cloud-init’s older format, but muster requires netplan’s format, which is version 2',
    'convert it: `cloud-init devel net-convert -p FILE -k yaml -D debian -O netplan -d out`',
  ),
})

export type Network = z.output<typeof sectionsSchema>

export const networkSchema = withoutRenderer(sectionsSchema).superRefine((network, context) => {
  const entries = listNetworkEntries(network)
  checkNames(entries, issueReporter(context))
  for (const entry of entries) checkGateways(entry, issueReporter(context))
})

export interface NetworkEntry {
  readonly section: keyof typeof SECTIONS
  readonly name: string
  readonly settings: z.output<typeof entrySchema>
  readonly addresses: readonly string[]
  /** The MAC address that this netplan interface definition matches, or null. */
  readonly mac: string | null
  /** The names of the underlying interfaces: the members of a bond or bridge, or the parent of a VLAN. */
  readonly lowerInterfaces: readonly string[]
  /** Whether the interface is local to the machine, such as loopback or a bridge without members. */
  readonly isInternal: boolean
}

export const listNetworkEntries = (network: Network): NetworkEntry[] =>
  z
    .object(SECTIONS)
    .keyof()
    .options.flatMap((section) =>
      Object.entries(network[section] ?? {}).map(([name, settings]) => {
        const { match, link, interfaces = [], addresses = [] } = settings
        const lower = link === undefined ? interfaces : [link]
        const isInternal =
          (match?.name ?? name) === 'lo' ||
          section === 'dummy-devices' ||
          (section === 'bridges' && lower.length === 0)
        return {
          section,
          name,
          settings,
          addresses: addresses.map(cidrOfAddressItem),
          mac: match?.macaddress ?? null,
          lowerInterfaces: lower,
          isInternal,
        }
      }),
    )

/** Returns the keys of `network:` that are not interface definitions. They apply to all machines. */
export const globalNetworkKeys = (network: Network): object =>
  Object.fromEntries(Object.entries(network).filter(([key]) => !Object.hasOwn(SECTIONS, key)))

/**
 * Returns the names of the netplan interfaces that apply to a machine with these MAC addresses. A bond applies if the
 * machine has at least one of the bond's members.
 */
export function interfaceNamesForMacs(
  entries: readonly NetworkEntry[],
  macs: readonly string[],
): ReadonlySet<string> {
  const names = new Set<string>()
  // Repeat until no name is added, because interfaces can be stacked, such as a VLAN on a bond.
  for (let previousSize = -1; previousSize < names.size;) {
    previousSize = names.size
    for (const { name, mac, lowerInterfaces: lower } of entries) {
      const isOnMachine = mac === null ? lower.length === 0 : macs.includes(mac)
      if (isOnMachine || lower.some((lowerName) => names.has(lowerName))) names.add(name)
    }
  }

  return names
}

function checkNames(entries: readonly NetworkEntry[], refuse: ReportIssue): void {
  const names = entries.map(({ name }) => name)
  for (const [index, { section, name, mac, lowerInterfaces: lower, settings }] of entries.entries()) {
    const earlierEntries = entries.slice(0, index)
    if (earlierEntries.some((other) => other.name === name)) {
      refuse([section, name], 'is also the name of another entry', 'give each entry a unique name')
    }

    const entryWithSameMac = earlierEntries.find((other) => mac !== null && other.mac === mac)
    if (entryWithSameMac !== undefined) {
      refuse(
        [section, name, 'match', 'macaddress'],
        `is also the MAC address of ${entryWithSameMac.name}`,
        'use each MAC address in only one entry',
      )
    }

    for (const [lowerIndex, lowerName] of lower.entries()) {
      if (lowerName !== name && names.includes(lowerName)) continue
      const path = settings.link === undefined ? ['interfaces', lowerIndex] : ['link']
      const otherNames = names.filter((other) => other !== name).join(', ')
      const hint =
        otherNames === '' ? 'add an entry for the interface under `ethernets:`' : `name one of ${otherNames}`
      refuse([section, name, ...path], 'is not the name of another entry', hint)
    }
  }
}

/** Rejects gateways outside the interface's subnets, because the route would fail at boot without a visible error. */
function checkGateways({ section, name, settings, addresses }: NetworkEntry, refuse: ReportIssue): void {
  const { routes = [], gateway4, dhcp4 } = settings

  // Detect a default route without a gateway here, because netplan's own error for it has no line number.
  const missingGateway = routes.findIndex(
    ({ to, via, from }) => to === 'default' && (via ?? from) === undefined,
  )
  if (missingGateway !== -1) {
    refuse([section, name, 'routes', missingGateway], 'has no gateway', 'add `via`, or write `to: 0.0.0.0/0`')
  }

  if (dhcp4 === true || section === 'vrfs') return
  const onLinkRanges = routes.flatMap(({ to = '', via = '0.0.0.0' }) =>
    via === '0.0.0.0' ? [to, `${to}/32`] : [],
  )
  const ranges = [...addresses, ...onLinkRanges]
    .filter((cidr) => isCidr(cidr) && !cidr.includes(':'))
    .map((cidr) => ipaddr.IPv4.parseCIDR(cidr))

  const checkGateway = (gateway: string | undefined, ...path: readonly PropertyKey[]): void => {
    if (gateway === undefined || gateway === '0.0.0.0' || isIP(gateway) !== 4) return
    if (ranges.some((range) => ipaddr.IPv4.parse(gateway).match(range))) return
    const hint = 'correct the gateway or `addresses`; if both are right, give the route `on-link: true`'
    refuse([section, name, ...path], 'is outside the subnets of this entry’s addresses', hint)
  }

  checkGateway(gateway4, 'gateway4')
  for (const [index, route] of routes.entries()) {
    if (route['on-link'] !== true) checkGateway(route.via, 'routes', index, 'via')
  }
}

/**
 * Checks that no two machines that share this cloud-config would get the same IP address.
 * @param virtualIp the cluster's virtual IP
 */
export function checkUniqueAddresses(network: Network, virtualIp: string | null, refuse: ReportIssue): void {
  const entries = listNetworkEntries(network)
  const commonNames = interfaceNamesForMacs(entries, [])
  const holders = new Map(virtualIp === null ? [] : [[virtualIp, 'the servers, as muster.address']])

  for (const { section, name, addresses } of entries.filter(({ isInternal }) => !isInternal)) {
    for (const [index, range] of addresses.entries()) {
      const path = [section, name, 'addresses', index]
      const address = ipaddr.parseCIDR(range)[0].toString()
      const holder = holders.get(address)
      if (commonNames.has(name)) {
        refuse(
          path,
          'would be the address of every machine',
          'give each machine its own entry, and select it by MAC address: `match: {macaddress: …}`',
        )
      } else if (holder !== undefined) {
        refuse(path, `is also the address of ${holder}`, 'choose an unused address')
      }
      holders.set(address, name)
    }
  }
}
