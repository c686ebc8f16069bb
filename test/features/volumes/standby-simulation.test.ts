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
  ['clean-stop', 'volume.unpaired'],
  ['clean-shutdown', 'failed over'],
  ['data-disk-lost', 'standby copy set aside'],
] as const)('a simulated app gets what the manual promises for the fault %s', async (fault, event) => {
  const site = await runSingleFaults(1, [fault])
  expect(site.violation).toBeNull()
  expect(site.events).toContain(event)
})

it('a simulated app has one writer and keeps its writes under mixed faults', async () => {
  // Any change to the code changes what a seed does, so the test takes seeds until one has a failover.
  let hasFailedOver = false
  for (let seed = 1; seed <= 10 && !hasFailedOver; seed++) {
    const site = await runMixedFaults(seed, ['power', 'isolate', 'drain', 'delay'])
    expect(site.violation).toBeNull()
    hasFailedOver = site.events.has('volume.failover')
  }
  expect(hasFailedOver).toBe(true)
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
