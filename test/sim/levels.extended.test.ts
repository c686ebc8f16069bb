import { describe, expect, test } from 'vitest'
import { runSchedule } from '../../sim/engine/run-schedule.ts'
import type { Scenario } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import { drawMixed } from '../../sim/seeds/mixed-releases.ts'
import { levelOf, MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { expectReady, planOf, simulate } from './run-scenario.ts'

const ALL = [0, 1, 2]
const initial: Scenario = {
  expect: 3,
  machines: ALL.map(() => ({ release: 'level-15' })),
  membership: { replaceAfterMs: 0 },
}

const install = (at: number, machine: number, release: 'present' | 'level-15'): Fault => ({
  kind: 'install',
  at,
  machine,
  release,
})
const raise = (at: number): Fault => ({ kind: 'raise', at, machine: 2 })
const updated = ALL.map((machine) => install(40_000 + 10_000 * machine, machine, 'present'))
const recovered: Fault[] = [
  { kind: 'dies', at: 100_000, machine: 0 },
  { kind: 'dies', at: 100_000, machine: 1 },
  { kind: 'recover', at: 125_000, machine: 2, signed: false },
]

describe('after an update at format level 15 and a recovery from the loss of quorum, a cluster', () => {
  test.each([
    ['keeps the format level to which it was raised before the quorum loss', [raise(80_000)]],
    [
      'keeps its previously raised format level even if the surviving server briefly ran the previous release again',
      [raise(80_000), install(101_000, 2, 'level-15'), install(106_000, 2, 'present')],
    ],
    ['has been raised by its leader', []],
    ['can return to the previous release', [install(160_000, 2, 'level-15')]],
  ])('%s', async (_, faults) => {
    const run = await simulate({ ...initial, faults: [...updated, ...recovered, ...faults], calmAt: 180_000 })
    expectReady(run)
    const survivor = run.machine(2)
    expect(planOf(survivor).voters).toEqual([survivor.keys.id])
    expect(levelOf(planOf(survivor))).toBe(MAX_FORMAT_LEVEL)
    expect(run.count('datastores reset')).toBe(1)
  })
})

// Seeds 27 and 35 enable failover.
test.each([3, 27, 35])(
  'a simulated cluster with mixed muster releases has no safety violation under random faults (seed %i)',
  async (seed) => {
    expect((await runSchedule(drawMixed(seed), null)).violation).toBeNull()
  },
)
