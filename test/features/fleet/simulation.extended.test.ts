import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { Scenario } from '../../../sim/fleet/scenario.ts'
import { fleetMutants } from '../../../sim/mutants/fleet.ts'

// In seed 74, the repair of a halted image waits for the maintenance window of the pilots.
it.for([1, 2, 74])(
  'among 200 simulated sites, no bad release reaches a later wave, and each good release reaches all healthy sites (seed %i)',
  async (seed) => {
    expect(await new Scenario(seed).run()).toBeNull()
  },
)

it.for(fleetMutants)('the planted bug $name still matches the source', ({ file, from }) => {
  const source = readFileSync(join(import.meta.dirname, '../../../src/core', file), 'utf8')
  expect(source.split(from)).toHaveLength(2)
})
