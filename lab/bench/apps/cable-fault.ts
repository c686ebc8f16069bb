/** Disconnects the machine of an app's volume for 12 s, and reports what the client and the daemon saw. */
import { setTimeout as sleep } from 'node:timers/promises'
import { IMAGES_PATH } from '../../k3s/with-add-ons.ts'
import { holderOf, outageOf, rolesOf, type Say } from './outage.ts'
import type { Shop } from './shop.ts'

const FAULT_MS = 12_000
/** This is long enough for a newly elected controller manager to notice that a kubelet sends no heartbeats. */
const OBSERVED_MS = 90_000
/** k3s blocks when it imports this FIFO, and starts no kubelet while other archives wait behind it. */
const SLOW_ARCHIVE = `${IMAGES_PATH}/0-slow.tar`

export interface CableFaultResult {
  /** The seconds from the start of the fault to the last failed request to the app with the volume. */
  readonly downtime: number
  /** The lines that the machine's daemon logged from the start of the fault. */
  readonly log: string
}

export async function moveVolumeToLeaseHolder(shop: Shop): Promise<void> {
  const { name } = shop.serverCalled(await holderOf(shop, 'kube-controller-manager'))
  if ((await shop.machinesOf('app=till')).includes(name)) return
  await shop.muster('volume', 'move', 'till', '--to', name, '--yes')
  await shop.untilWell()
}

/** With the import `blocked`, a restarted k3s has no kubelet for as long as the app is observed. */
export async function cableFault(
  shop: Shop,
  imageImport: 'normal' | 'blocked',
  say: Say,
): Promise<CableFaultResult> {
  const { lab } = shop
  const host = shop.serverCalled((await shop.machinesOf('app=till'))[0])
  say(`cable fault of ${host.name}, which has ${await rolesOf(shop, host)}`)
  if (imageImport === 'blocked') await host.exec(['mkfifo', SLOW_ARCHIVE])
  const logged = host.log().length
  await lab.cut(
    [host],
    lab.hosts.filter((other) => other !== host),
  )
  const from = Date.now()
  await sleep(FAULT_MS)
  await lab.heal()
  say(`  reconnected after ${(Date.now() - from) / 1_000} s`)
  await sleep(OBSERVED_MS - FAULT_MS)
  if (imageImport === 'blocked') await host.exec(['sh', '-c', 'rm "$0" 3<>"$0"', SLOW_ARCHIVE])
  await shop.untilWell()
  for (const site of ['shop', 'single'] as const) outageOf(shop, site, from, say)
  return { downtime: outageOf(shop, 'till', from, say), log: host.log().slice(logged) }
}
