/** The Longhorn example, with a client that writes numbered rows to one of its volumes. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { withChartFrom } from '../../k3s/charts.ts'
import { supplyInitiator } from '../../longhorn/initiator.ts'
import { type Figure, inSeconds } from '../figure.ts'
import { outageOf, rowsLost, type Say } from './outage.ts'
import { eventually, type Shop } from './shop.ts'

const Volumes = z.object({ items: z.tuple([z.object({ status: z.object({ robustness: z.string() }) })]) })

const isHealthy = async (shop: Shop): Promise<boolean> =>
  (await shop.read('/apis/longhorn.io/v1beta2/volumes', Volumes)).items[0].status.robustness === 'healthy'

export async function openLedger(shop: Shop, chart: string): Promise<void> {
  await shop.atEachBoot(supplyInitiator)
  await shop.apply('longhorn', withChartFrom('longhorn', chart))
  await shop.apply('ledger', readFileSync(join(import.meta.dirname, '../../longhorn/ledger.yaml'), 'utf8'))
  await shop.addCustomer(['ledger'])
}

export async function cutItsMachine(shop: Shop, say: Say): Promise<Figure[]> {
  await eventually('the volume has its replicas', () => isHealthy(shop))
  const host = shop.serverCalled((await shop.machinesOf('app=ledger')).join())
  const from = Date.now()
  await shop.lab.powerOff(host)
  await shop.untilQuiet(from, 5_000, ['ledger'])
  const seconds = outageOf(shop, 'ledger', from, say)
  await shop.powerOn(host)
  await shop.untilWell()
  return [inSeconds('Longhorn, power cut to last failed request', [seconds])]
}

export async function cutAll(shop: Shop, say: Say): Promise<Figure[]> {
  await eventually('the volume has its replicas', () => isHealthy(shop))
  await Promise.all(shop.servers.map((host) => shop.lab.powerOff(host)))
  const from = Date.now()
  for (const host of shop.servers) await shop.powerOn(host)
  await shop.untilWell()
  return [
    inSeconds('Longhorn, power cut of all to last failed request', [outageOf(shop, 'ledger', from, say)]),
  ]
}

export const ledgerRowsLost = (shop: Shop): Promise<Figure[]> =>
  rowsLost(shop, 'ledger', () =>
    shop.kubectl(['exec', 'deploy/ledger', '--', 'busybox', 'cat', '/data/rows']),
  )
