/** A volume of 1 GB that cannot be packed, whose backup is on another server. */
import { type Figure, inSeconds } from '../figure.ts'
import { outageOf, type Say } from './outage.ts'
import type { Shop } from './shop.ts'

const FILL =
  'for n in $(busybox seq 500); do busybox dd if=/dev/urandom of=photo-$n bs=2000000 count=1 status=none; done'
const CHECKSUM = 'busybox cat photo-* | busybox md5sum'

export async function saveAndRestore(shop: Shop, runs: number, say: Say): Promise<Figure[]> {
  const inTill = (script: string) =>
    shop.kubectl(['exec', 'deploy/till', '--', 'busybox', 'sh', '-ec', `cd /data; ${script}`])
  const checksum = await inTill(`${FILL}; ${CHECKSUM}`)
  const slowest: number[] = []
  for (let run = 0; run <= runs; run++) {
    const from = Date.now()
    say(await shop.muster('volume', 'save', 'till'))
    const during = shop.requests.filter(({ site, at }) => site === 'till' && at >= from)
    slowest.push(Math.max(...during.map(({ tookMs }) => tookMs)) / 1_000)
  }
  await inTill('busybox rm photo-*')
  const from = Date.now()
  say(await shop.muster('volume', 'restore', 'till', '--yes'))
  await shop.untilWell()
  const seconds = outageOf(shop, 'till', from, say)
  if ((await inTill(`${CHECKSUM}; busybox rm photo-*`)) !== checksum)
    throw new Error('the restored files differ')
  return [
    inSeconds('slowest request during a backup of 1 GB', slowest, 2),
    inSeconds('restore of 1 GB, from the command to an answer', [seconds], 60),
  ]
}
