/** Planned disruptions: a rolling reboot, and a cluster shutdown. */
import { existsSync } from 'node:fs'
import { type LabHost, pathOn } from '../../machines/host.ts'
import { secondsAddedByChecks } from '../../slots/check-time.ts'
import { type Figure, inSeconds } from '../figure.ts'
import { outageOf, type Say } from './outage.ts'
import { eventually, POWER_OFF_FILE, type Shop } from './shop.ts'

async function haltEachWhenAsked(shop: Shop, then: (host: LabHost) => Promise<void>): Promise<void> {
  for (const left = new Set(shop.servers); left.size > 0; ) {
    const host = await eventually('a machine goes down', () =>
      [...left].find((one) => existsSync(pathOn(one, POWER_OFF_FILE))),
    )
    left.delete(host)
    await shop.lab.halt(host)
    await then(host)
  }
}

export async function rebootAll(shop: Shop, say: Say): Promise<Figure[]> {
  const from = Date.now()
  await shop.muster('act', 'run', '--all', '--drain', '--reboots', '--', 'touch', POWER_OFF_FILE)
  await haltEachWhenAsked(shop, async (host) => {
    say(`reboot of ${host.name} after ${Math.round((Date.now() - from) / 1_000)} s`)
    await shop.powerOn(host)
  })
  await shop.muster('rollout', 'status', '--watch')
  await shop.untilWell()
  for (const site of shop.sites) outageOf(shop, site, from, say)
  if (!shop.sites.includes('shop')) return []
  const { length } = shop.requests.filter(({ site, at }) => site === 'shop' && at >= from)
  const samples = [shop.failuresSince('shop', from).length]
  return [
    {
      name: 'replicas, failed while all reboot',
      unit: `of ${length}`,
      samples,
      target: { bound: 'below', value: 1 },
    },
    inSeconds('serving checks, added to each reboot', shop.servers.map(secondsAddedByChecks), 15),
  ]
}

export async function shutDownAndStart(shop: Shop, say: Say): Promise<Figure[]> {
  const from = Date.now()
  // The command is killed when its machine powers off.
  const output = shop.muster('shutdown', '--yes').catch(String)
  await haltEachWhenAsked(shop, async () => undefined)
  const off = Date.now()
  say(await output)
  for (const host of shop.servers) await shop.powerOn(host)
  await shop.untilQuiet(off, 5_000)
  await shop.untilWell()
  return [
    inSeconds('muster shutdown to all off', [(off - from) / 1_000]),
    inSeconds('power-on to all apps answering', [
      Math.max(...shop.sites.map((site) => outageOf(shop, site, off, say))),
    ]),
  ]
}
