/** Measures the downtime after power cuts. Each machine stays off until the apps answer again. */
import { type Figure, inSeconds } from '../figure.ts'
import { outageOf, rolesOf, type Say } from './outage.ts'
import { eventually, type Shop, SITES, TRAEFIK } from './shop.ts'

const TARGETS = { shop: 15, single: 20 } as const
const QUIET_MS = 12_000

/** Cuts the power of each machine in turn. */
export async function cutsInARow(shop: Shop, count: number, say: Say): Promise<Figure[]> {
  const sites = shop.sites.filter((site) => site !== 'till')
  const outages = new Map(sites.map((site) => [site, [] as number[]]))
  const spread: number[] = []
  for (let run = 0; run < count; run++) {
    const host = shop.serverCalled(shop.machines[run % 3]?.name)
    say(`power cut of ${host.name}, which has ${await rolesOf(shop, host)}`)
    const hasSingle = (await shop.machinesOf('app=single')).includes(host.name)
    const from = Date.now()
    await shop.lab.powerOff(host)
    await shop.untilQuiet(from, QUIET_MS, sites)
    for (const [site, samples] of outages)
      if (site !== 'single' || hasSingle) samples.push(outageOf(shop, site, from, say))
    const returned = Date.now()
    await shop.powerOn(host)
    for (const selector of ['app=shop', TRAEFIK, 'k8s-app=kube-dns'])
      await eventually(`${selector} is spread`, async () => new Set(await shop.machinesOf(selector)).size > 1)
    await shop.untilWell()
    spread.push((Date.now() - returned) / 1_000)
    say(
      `  ready for the next after ${spread.at(-1)} s, in which ${shop.failuresSince('shop', returned).length} requests failed`,
    )
  }
  return [
    ...[...outages].map(([site, samples]) =>
      inSeconds(`${SITES[site]}, power cut to last failed request`, samples, TARGETS[site]),
    ),
    inSeconds('power-on to apps, DNS and Ingress on two machines', spread, 300),
  ]
}
