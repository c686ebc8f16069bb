import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { volumeMutants } from '../../../sim/mutants/volumes.ts'
import { FAULTS, Scenario } from '../../../sim/volumes/scenario.ts'

it.each([
  [2, ['skew', 'full', 'bucket']],
  [4, FAULTS],
  // Seed 53 covers a restore soon after the claim was recreated, which takes the deleted claim's backup.
  [53, undefined],
  // Seed 104 covers a restore after a clock jump, where muster 0.3.0 has dropped the backup's sequence number.
  [104, undefined],
] as const)(
  'simulated volume backups, restores and disaster recovery violate no data safety invariant under injected faults (random seed %d)',
  async (seed, faults) => {
    const scenario = new Scenario(seed, faults)
    expect(await scenario.run()).toBeNull()
    expect([...scenario.events]).toContain('recovered')
  },
)

it.each(volumeMutants.map((mutant) => [mutant.name, mutant] as const))(
  'the patch for the mutation test named "%s" matches exactly one place in the source code',
  (_, { file, from }) => {
    expect(
      readFileSync(new URL(`../../../src/core/${file}`, import.meta.url), 'utf8').split(from),
    ).toHaveLength(2)
  },
)
