/** Measures the backup and move of a volume with incompressible data. */
import { callsDuring } from '../../volumes/calls-by-name.ts'
import { type Figure, inSeconds } from '../figure.ts'
import { type Say, totalOutageOf } from './outage.ts'
import type { Shop } from './shop.ts'

const FILL =
  'for n in $(busybox seq 1000); do busybox dd if=/dev/urandom of=photo-$n bs=2000000 count=1 status=none; done'
const FILL_MS = 600_000
const CHECKSUM = 'busybox cat photo-* | busybox md5sum'

const inTill = (shop: Shop, script: string) =>
  shop.kubectl(['exec', 'deploy/till', '--', 'busybox', 'sh', '-ec', `cd /data; ${script}`], '', FILL_MS)

export async function saveAndMove(shop: Shop, say: Say): Promise<Figure[]> {
  const checksum = await inTill(shop, `${FILL}; ${CHECKSUM}`)
  const savedFrom = Date.now()
  const calls = await callsDuring(
    (...words) => shop.kubectl(words),
    shop.machines.map(({ name }) => name),
    () => shop.muster('volume', 'save', 'till').then(say),
  )
  if (calls.ok + calls.failed === 0) throw new Error('no calls were made during the backup')
  say(`  calls by name: ${calls.ok} succeeded, ${calls.failed} failed`)
  const failed = calls.failed + shop.failuresSince('shop', savedFrom).length
  const movedFrom = Date.now()
  say(await shop.muster('volume', 'move', 'till', '--yes'))
  await shop.untilWell()
  const downtime = totalOutageOf(shop, 'till', movedFrom, say)
  if ((await inTill(shop, `${CHECKSUM}; busybox rm photo-*`)) !== checksum)
    throw new Error('the moved files differ')
  return [
    {
      name: 'failed requests during a backup of 2 GB',
      unit: 'requests',
      samples: [failed],
      target: { bound: 'below', value: 1 },
    },
    inSeconds('downtime of a move of 2 GB', [downtime], 30),
  ]
}
