import { expect, test } from 'vitest'
import { runSchedule } from '../../sim/engine/run-schedule.ts'
import { drawRack } from '../../sim/seeds/racks.ts'

const SEEDS = Array.from({ length: 30 }, (_, i) => i + 1)

test.each(SEEDS)(
  'a rack with late links and competing candidates forms one cluster (seed %i)',
  async (seed) => {
    const { violation, readyAt } = await runSchedule(drawRack(seed))
    expect(violation).toBeNull()
    expect(readyAt).not.toBeNull()
  },
)
