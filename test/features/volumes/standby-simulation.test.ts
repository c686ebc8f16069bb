import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { patchesOf } from '../../../sim/mutants/mutant.ts'
import { standbyMutants } from '../../../sim/mutants/standby.ts'
import { runMixedFaults } from '../../../sim/standby/mixed-faults.ts'
import { runSingleFaults } from '../../../sim/standby/single-faults.ts'

it.each([
  ['primary-lost', 'failed over'],
  ['primary-cut-off', 'volume.moved-aside'],
  ['standby-lost', 'volume.unpaired'],
  ['planned-drain', 'handed over'],
  ['lost-in-handover', 'volume.handover'],
  ['fence-unsupported', 'volume.paired'],
] as const)('a simulated app gets what the manual promises for the fault %s', async (fault, event) => {
  const site = await runSingleFaults(1, [fault])
  expect(site.violation).toBeNull()
  expect(site.events).toContain(event)
})

it('a simulated app has one writer and keeps its writes under mixed faults', async () => {
  const site = await runMixedFaults(1, ['power', 'isolate', 'drain', 'delay'])
  expect(site.violation).toBeNull()
  expect(site.events).toContain('volume.failover')
})

it.each(standbyMutants.map((mutant) => [mutant.name, mutant] as const))(
  'each patch of the planted bug "%s" matches exactly one place in the source code',
  (_, mutant) => {
    for (const { file, from } of patchesOf(mutant)) {
      const source = readFileSync(new URL(`../../../src/core/${file}`, import.meta.url), 'utf8')
      expect(source.split(from)).toHaveLength(2)
    }
  },
)
