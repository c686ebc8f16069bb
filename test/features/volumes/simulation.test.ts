import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { volumeMutants } from '../../../sim/mutants/volumes.ts'
import { RewindScenario } from '../../../sim/volumes/rewind-scenario.ts'
import { FAULTS, Scenario } from '../../../sim/volumes/scenario.ts'

const SEEDS_MAX = 8
const DELETION_FAULTS = ['delete', 'bucket', 'replace', 'reinstall'] as const

it.each([
  [2, ['skew', 'full', 'bucket'], 'recovered'],
  [4, FAULTS, 'restore failed'],
  [1, ['reinstall'], 'restore chose the deleted claim'],
  [1, ['jump', 'old-release'], 'recovered'],
  [2, DELETION_FAULTS, 'claim deleted before its backup was off site'],
  [2, ['reinstall', 'bucket'], 'recovered'],
  [2, ['delete', 'damage'], 'final backup met damage'],
  [1, ['depart'], 'history on two servers'],
  [19, ['depart'], 'departure saved a volume'],
  [2, ['bucket'], 'recovery waited for a store'],
] as const)(
  'simulated volume backups, restores and disaster recovery violate no data safety invariant under injected faults (random seed %d, faults %s)',
  async (seed, faults, event) => {
    // Any change to the number of requests shifts a seed's random choices, so the event may need a later seed.
    const events: string[] = []
    for (let next = seed; next < seed + SEEDS_MAX && !events.includes(event); next++) {
      const scenario = new Scenario(next, faults)
      expect(await scenario.run(), `seed ${next}`).toBeNull()
      events.push(...scenario.events)
    }
    expect(events).toContain(event)
  },
)

it('the simulated app writes only to its newest data while the datastore goes back', async () => {
  const scenario = new RewindScenario(1, ['rewind', 'crash', 'partition', 'reinstall'])
  expect(await scenario.run()).toBeNull()
  expect(scenario.events).toContain('volume.rebound')
})

it('the simulated app keeps its newest data if the datastore goes back during the move of a new volume', async () => {
  expect(await new RewindScenario(154).run()).toBeNull()
})

it('a simulated restore need not mention the snapshots that a move has left on a replaced server', async () => {
  expect(await new Scenario(1, ['delete', 'replace']).run()).toBeNull()
})

it.each(volumeMutants.map((mutant) => [mutant.name, mutant] as const))(
  'the patch for the mutation test named "%s" matches exactly one place in the source code',
  (_, { file, from }) => {
    expect(
      readFileSync(new URL(`../../../src/core/${file}`, import.meta.url), 'utf8').split(from),
    ).toHaveLength(2)
  },
)
