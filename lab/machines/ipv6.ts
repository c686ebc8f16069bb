/**
 * Sets up IPv6 between lab sites. Each site has its own routed /64. The addresses look public, but no traffic leaves
 * the lab.
 */
import { inNetworkOf } from './switch.ts'

const INTERNET = '2a0e:77::'
const networkOf = (site: number): string => `2a0e:77:${site + 1}::`
/** The `f` prevents collisions with machine addresses, whose last group has only decimal digits. */
const routerOf = (site: number): string => `${INTERNET}f${site}`

/** @param site null for a machine that is directly on the lab's internet */
export const ipv6Of = (machine: number, site: number | null): string =>
  `${site === null ? INTERNET : networkOf(site)}${machine}`

const runIpBatch = (pid: number, lines: readonly string[]): Promise<void> =>
  inNetworkOf(pid, ['ip', '-6', '-batch', '-'], `${lines.join('\n')}\n`)

const routesTo = (sites: readonly number[]): string[] =>
  sites.map((site) => `route replace ${networkOf(site)}/64 via ${routerOf(site)}`)

/** @param sites the sites that have a router and IPv6 */
export async function plugIpv6(
  pid: number,
  machine: number,
  site: number | null,
  sites: readonly number[],
  isAlone: boolean,
): Promise<void> {
  if (isAlone) await inNetworkOf(pid, ['ip', '-4', 'addr', 'flush', 'dev', 'eth0'])
  const routes = site === null ? routesTo(sites) : [`route replace default via ${networkOf(site)}f`]
  await runIpBatch(pid, [`addr add ${ipv6Of(machine, site)}/64 dev eth0 nodad`, ...routes])
}

/** Enables IPv6 routing on a site's router, which must already be connected to the lab's internet. */
export async function routeIpv6(pid: number, site: number, sites: readonly number[]): Promise<void> {
  await inNetworkOf(pid, ['sh', '-ec', 'echo 1 > /proc/sys/net/ipv6/conf/all/forwarding'])
  await runIpBatch(pid, [
    `addr replace ${networkOf(site)}f/64 dev br0 nodad`,
    `addr replace ${routerOf(site)}/64 dev eth0 nodad`,
    ...routesTo(sites.filter((other) => other !== site)),
  ])
}
