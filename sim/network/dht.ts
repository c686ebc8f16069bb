/** A simulated DHT. After a delay, a lookup returns the last three records that were published for the key, if any. */

import type { Digest } from '../../src/core/base/ids.ts'
import type { LeaderRecord } from '../../src/core/consensus/leader-record.ts'
import type { Dht, World } from '../engine/world.ts'

const LOOKUP_MS = [100, 400, 2_000] as const

export function createDht(world: World): Dht {
  const values = new Map<Digest, LeaderRecord[]>()
  return {
    publish: (record) => {
      values.set(record.era, [...(values.get(record.era) ?? []), record].slice(-3))
    },
    lookup: (machine, era) => {
      if (world.network.peersOf(machine.index).length === 0) return
      world.at(world.now + world.random.pick(LOOKUP_MS), () => {
        const records = values.get(era) ?? []
        if (records.length > 0) machine.handle({ kind: 'leader-records', records })
      })
    },
  }
}
