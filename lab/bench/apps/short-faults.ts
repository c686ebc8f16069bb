/** Measures the downtime after a temporary fault of the machine that runs the apps, Traefik and the controllers. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from '../../machines/host.ts'
import { type Figure, inSeconds } from '../figure.ts'
import { holderOf, outageOf, rolesOf, type Say } from './outage.ts'
import { eventually, type Shop, SITES, TRAEFIK } from './shop.ts'

const KINDS = ['cable fault', 'power cut'] as const
const SECONDS = [3, 12, 60]
const WEB = ['shop', 'single', 'till'] as const

export async function shortFaults(shop: Shop, say: Say): Promise<Figure[]> {
  const figures: Figure[] = []
  for (const kind of KINDS)
    for (const seconds of SECONDS) figures.push(...(await measure(shop, kind, seconds, say)))
  return figures
}

async function measure(
  shop: Shop,
  kind: (typeof KINDS)[number],
  seconds: number,
  say: Say,
): Promise<Figure[]> {
  // The controllers' machine is the worst case, because k3s exits when the controllers cannot renew their lease.
  const host = await eventually('the controllers run', async () =>
    shop.serverCalled(await holderOf(shop, 'kube-controller-manager')),
  )
  await placeAppsOn(shop, host)
  const name = `${kind} of ${seconds} s`
  say(`${name}: ${host.name}, which has ${await rolesOf(shop, host)}`)
  const { lab } = shop
  const from = Date.now()
  await (kind === 'power cut'
    ? lab.powerOff(host)
    : lab.cut(
        [host],
        lab.hosts.filter((other) => other !== host),
      ))
  await sleep(Math.max(0, from + 1_000 * seconds - Date.now()))
  await (kind === 'power cut' ? shop.powerOn(host) : lab.heal())
  await shop.untilQuiet(Date.now(), 10_000)
  await shop.untilWell()
  return WEB.map((site) => inSeconds(`${SITES[site]}, ${name}`, [outageOf(shop, site, from, say)]))
}

async function placeAppsOn(shop: Shop, { name }: LabHost): Promise<void> {
  const isThere = async (selector: string) => (await shop.machinesOf(selector)).includes(name)
  const others = shop.machines.flatMap((host) => (host.name === name ? [] : host.name))
  await shop.kubectl(['cordon', ...others])
  for (const selector of ['app=shop', 'app=single', TRAEFIK]) {
    if (await isThere(selector)) continue
    const first = 'jsonpath=-n {.items[0].metadata.namespace} {.items[0].metadata.name}'
    const pod = await shop.kubectl(['get', 'pods', '-A', '-l', selector, '-o', first])
    await shop.kubectl(['delete', 'pod', '--wait=false', ...pod.split(' ')])
    await eventually(`${selector} is on ${name}`, () => isThere(selector))
  }
  await shop.kubectl(['uncordon', ...others])
  if (!(await isThere('app=till'))) await shop.muster('volume', 'move', 'till', '--to', name, '--yes')
  await shop.untilWell()
}
