/** Measures a fault's outage from the client's side, and lists the roles of the affected machine. */
import * as z from 'zod'
import type { LabHost } from '../../machines/host.ts'
import type { Bench } from '../setting.ts'
import { type Shop, type Site, TRAEFIK } from './shop.ts'

export type Say = Bench['say']

/** The client sends five requests per second. */
const REQUEST_INTERVAL_S = 0.2

/** Seconds from the fault to the start of the last request that failed. */
export const outageOf = (shop: Shop, site: Site, from: number, say: Say): number =>
  reportOutages(shop, site, from, say).at(-1)?.last ?? 0

/** The summed length of all outages in seconds, for an operation during most of which the app keeps running. */
export const totalOutageOf = (shop: Shop, site: Site, from: number, say: Say): number =>
  reportOutages(shop, site, from, say).reduce(
    (sum, { first, last }) => sum + last - first + REQUEST_INTERVAL_S,
    0,
  )

/** Prints and returns the periods in which requests failed, in seconds since `from`. */
function reportOutages(shop: Shop, site: Site, from: number, say: Say): { first: number; last: number }[] {
  const outages: { first: number; last: number; count: number; failure: string | null }[] = []
  for (const { at, failure } of shop.failuresSince(site, from).sort((a, b) => a.at - b.at)) {
    const outage = outages.at(-1)
    if (outage !== undefined && at - outage.last < 2_500)
      Object.assign(outage, { last: at, count: outage.count + 1, failure })
    else outages.push({ first: at, last: at, count: 1, failure })
  }
  const second = (at: number): number => Math.round((at - from) / 100) / 10
  // Separate periods distinguish one late failure from a long outage.
  const words = outages.map(
    ({ first, last, count, failure }) => `${second(first)}–${second(last)} s, ${count} × ${failure}`,
  )
  say(`  ${site}: ${words.slice(-8).join('; ').replaceAll('\n', '') || 'none failed'}`)
  return outages.map(({ first, last }) => ({ first: second(first), last: second(last) }))
}

const Lease = z.object({ spec: z.object({ holderIdentity: z.string() }) })

/** Returns the name of the machine that holds a lease. */
export async function holderOf(shop: Shop, lease: string): Promise<string | undefined> {
  const { spec } = await shop.read(
    `/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/${lease}`,
    Lease,
  )
  return spec.holderIdentity.split('_')[0]
}

export async function rolesOf(shop: Shop, { name }: Pick<LabHost, 'name'>): Promise<string> {
  const { cluster, nodes } = shop.status()
  const roles = {
    'a replica': (await shop.machinesOf('app=shop')).includes(name),
    Traefik: (await shop.machinesOf(TRAEFIK)).includes(name),
    'the shared address': cluster.address?.holder === name,
    'muster’s leader': nodes.some((node) => node.name === name && node.id === cluster.leader),
    'the controllers': (await holderOf(shop, 'kube-controller-manager')) === name,
    'the scheduler': (await holderOf(shop, 'kube-scheduler')) === name,
  }
  return Object.entries(roles)
    .flatMap(([duty, has]) => (has ? duty : []))
    .join(', ')
}
