import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { volumeMutants } from '../../../sim/mutants/volumes.ts'
import { FAULTS, Scenario } from '../../../sim/volumes/scenario.ts'

it.each([
  [2, ['skew', 'full', 'bucket']],
  [4, FAULTS],
  // After a clock jump, muster 0.3.0 drops the sequence number from the volume's record, and a restore follows.
  [104, undefined],
] as const)(
  'simulated volume backups, restores and disaster recovery violate no data safety invariant (seed %d, injected faults: %j)',
  async (seed, faults) => {
    const scenario = new Scenario(seed, faults)
    expect(await scenario.run()).toBeNull()
    expect([...scenario.events]).toContain('recovered')
  },
)

it.each(volumeMutants)(
  'for mutation testing, the code to be replaced by the deliberate bug $name occurs exactly once in its source file',
  ({ file, from }) => {
    expect(
      readFileSync(new URL(`../../../src/core/${file}`, import.meta.url), 'utf8').split(from),
    ).toHaveLength(2)
  },
)
