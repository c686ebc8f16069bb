/**
 * Machines at several sites, each behind a router on a simulated internet. All sites use 192.168.1.0/24, like home
 * networks, and multicast does not leave a site.
 */

import { ipv6Of, plugIpv6, routeIpv6 } from './ipv6.ts'
import type { Topology } from './network.ts'
import { createRouter, type Egress, type NatKind, type Router } from './router.ts'
import { createSwitch, inNetworkOf, type Switch } from './switch.ts'

export interface SiteOptions {
  readonly machines: readonly number[]
  /** Null for machines directly on the internet, each with its own address. */
  readonly nat: NatKind | null
  /** Double NAT: the provider's carrier-grade NAT. */
  readonly carrier?: NatKind
  readonly egress?: Egress
  /** The ports that are forwarded to the first machine. */
  readonly forwards?: readonly number[]
  /** The one-way delay between the internet and the site, or each machine if there is no router. */
  readonly delayMs?: number
  /** The packet loss in each direction. Requires a router. */
  readonly lossPercent?: number
  /** Enables IPv6, either with IPv4 (`too`) or without it (`alone`). */
  readonly ipv6?: 'too' | 'alone'
}

/** Sites are numbered from 0. */
export interface LabSites extends Topology {
  publicAddressOf(site: number): string
  ipv6Of(machine: number): string
  /** Flushes the router's connection tracking table, as a power cut would. */
  flushConntrack(site: number): Promise<void>
  /** Gives the site a new public address, as many ISPs do every night. */
  readdress(site: number): Promise<void>
  /** Sets the MTU between a running machine and its router. */
  setMtu(machine: number, mtu: number): Promise<void>
  /** Moves a running machine to another site, where it gets a new address. */
  move(machine: number, site: number): Promise<void>
}

/** The lab's isolated internet uses a public range, because libp2p treats documentation ranges as private. */
const INTERNET = '44.0.0'
const HOME = '192.168.1'
const CARRIER = '100.64.0'
/** Switch ports and addresses up to this number belong to machines. Higher ones belong to routers. */
const ROUTERS = 100
const FIRST_AT_HOME = 10

/** The internet does not forward multicast. */
const NO_MULTICAST = `
table bridge internet {
  chain forward { type filter hook forward priority 0; ip daddr 224.0.0.0/4 drop; ip6 daddr ff02::fb drop; }
}
`

interface Site {
  readonly lan: Switch
  /** The site's routers, innermost first. Empty for machines directly on the internet. */
  readonly routers: readonly Router[]
  readonly delayMs: number
  readonly ipv6: SiteOptions['ipv6']
  readonly number: number
  /** The number of machines that have ever been at the site, because addresses are not reused. */
  seen: number
  /** The outermost router's port on the internet switch, which is also the last octet of its address. */
  port: number
}

interface Plugged {
  readonly site: Site
  readonly address: string
  readonly pid: number | null
}

/** Creates the sites. They are removed with their lab, or when this process exits. */
export async function createSites(options: readonly SiteOptions[]): Promise<LabSites> {
  const internet = await createSwitch()
  await inNetworkOf(internet.pid, ['nft', '-f', '-'], NO_MULTICAST)
  const switches = [internet]
  const newSwitch = async (): Promise<Switch> => {
    const made = await createSwitch()
    switches.push(made)
    return made
  }

  const withIpv6 = options.flatMap(({ nat, ipv6 }, number) =>
    nat === null || ipv6 === undefined ? [] : [number],
  )
  let lastPort = ROUTERS
  /** Connects the site with the next free public address. */
  const connect = async (site: Site): Promise<void> => {
    site.port = ++lastPort
    const lease = { address: `${INTERNET}.${site.port}`, prefix: 24, gateway: null }
    await site.routers.at(-1)?.connect(internet, site.port, lease)
    if (site.delayMs > 0) await internet.delay(site.port, site.delayMs)
    if (site.ipv6 !== undefined) await routeIpv6(site.lan.pid, site.number, withIpv6)
  }
  const makeSite = async (options: SiteOptions, number: number): Promise<Site> => {
    const { nat, carrier, egress = 'all', forwards = [], delayMs = 0, lossPercent = 0, ipv6 } = options
    if (carrier !== undefined && ipv6 !== undefined) throw new Error('the lab has no IPv6 behind two routers')
    if (nat === null) return { lan: internet, routers: [], delayMs, ipv6, number, seen: 0, port: 0 }
    const lan = await newSwitch()
    const router = await createRouter(lan, {
      nat,
      egress,
      lossPercent,
      address: `${HOME}.1`,
      forwards: { ports: forwards, to: `${HOME}.${FIRST_AT_HOME}` },
    })
    const routers = [router]
    if (carrier !== undefined) {
      const between = await newSwitch()
      const gateway = `${CARRIER}.1`
      const rules = { nat: carrier, egress: 'all', lossPercent: 0, forwards: null } as const
      routers.push(await createRouter(between, { ...rules, address: gateway }))
      await router.connect(between, 1, { address: `${CARRIER}.2`, prefix: 24, gateway })
    }
    const site = { lan, routers, delayMs, ipv6, number, seen: 0, port: 0 }
    await connect(site)
    return site
  }

  const sites: Site[] = []
  const machines = new Map<number, Plugged>()
  const siteNumber = (index: number): Site => {
    const site = sites[index]
    if (site === undefined) throw new Error(`there is no site ${index}`)
    return site
  }
  const settle = (machine: number, site: Site): void => {
    const address = site.lan === internet ? `${INTERNET}.${machine}` : `${HOME}.${FIRST_AT_HOME + site.seen}`
    site.seen += 1
    machines.set(machine, { site, address, pid: null })
  }
  const whereIs = (machine: number): Plugged => {
    const plugged = machines.get(machine)
    if (plugged === undefined) throw new Error(`machine ${machine} is at no site`)
    return plugged
  }
  const ipv6SiteOf = (site: Site): number | null => (site.lan === internet ? null : site.number)
  const plug = async (machine: number, pid: number): Promise<void> => {
    const { site, address } = whereIs(machine)
    const gateway = site.lan === internet ? null : `${HOME}.1`
    await site.lan.plug(machine, pid, { address, prefix: 24, gateway })
    if (site.lan === internet && site.delayMs > 0) await internet.delay(machine, site.delayMs)
    if (site.ipv6 !== undefined)
      await plugIpv6(pid, machine, ipv6SiteOf(site), withIpv6, site.ipv6 === 'alone')
    machines.set(machine, { site, address, pid })
  }

  /** Drops the traffic on the site's switch, or on the internet for machines at different sites. */
  const cutOneWay = async (from: number, to: number): Promise<void> => {
    const [a, b] = [whereIs(from).site, whereIs(to).site]
    if (a === b) await a.lan.cutOneWay(from, to)
    else await internet.cutOneWay(a.port || from, b.port || to)
  }

  try {
    for (const [number, site] of options.entries()) {
      const made = await makeSite(site, number)
      sites.push(made)
      for (const machine of site.machines) settle(machine, made)
    }
  } catch (error) {
    for (const each of switches) each.unplugNow()
    throw error
  }

  return {
    plug,
    addressOf: (machine) => whereIs(machine).address,
    slow: (machine, pid, megabits) => whereIs(machine).site.lan.slow(machine, pid, megabits),
    unplug: (machine) => whereIs(machine).site.lan.unplug(machine),
    cutOneWay,
    cut: async (groups) => {
      for (const group of groups)
        for (const other of groups)
          if (other !== group) for (const from of group) for (const to of other) await cutOneWay(from, to)
    },
    heal: async () => {
      for (const each of switches) await each.heal()
    },
    keep: () => {
      for (const each of switches) each.keep()
    },
    pids: () => switches.map(({ pid }) => pid),
    unplugAll: async () => {
      await Promise.all(switches.map((each) => each.unplugAll()))
    },
    unplugNow: () => {
      for (const each of switches) each.unplugNow()
    },
    publicAddressOf: (site) => `${INTERNET}.${siteNumber(site).port}`,
    ipv6Of: (machine) => ipv6Of(machine, ipv6SiteOf(whereIs(machine).site)),
    flushConntrack: async (site) => {
      for (const router of siteNumber(site).routers) await router.flushConntrack()
    },
    readdress: async (site) => {
      await connect(siteNumber(site))
      for (const router of siteNumber(site).routers) await router.flushConntrack()
    },
    setMtu: async (machine, mtu) => {
      const { site, pid } = whereIs(machine)
      if (pid !== null) await site.lan.setMtu(machine, pid, mtu)
    },
    move: async (machine, site) => {
      const { site: before, pid } = whereIs(machine)
      if (pid !== null) await before.lan.unplug(machine)
      settle(machine, siteNumber(site))
      if (pid !== null) await plug(machine, pid)
    },
  }
}
