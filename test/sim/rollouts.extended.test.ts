import { describe, expect, test } from 'vitest'
import { randomFrom } from '../../sim/engine/random.ts'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import { crash, expectReady, planOf, simulate } from './run-scenario.ts'

const K3S = {
  expect: 3,
  machines: machines(3),
  distribution: 'k3s',
  hasGuardedCommands: true,
} satisfies Scenario
const RUN_ALL = {
  kind: 'run-all',
  at: 120_000,
  machine: 0,
  how: 'nothing',
  ms: 200,
  end: 'succeeds',
  acceptDowntime: false,
} satisfies Fault

describe('an app whose replicas are all on one machine', () => {
  const rebalancedDuring = async (faults: readonly Fault[]): Promise<number> => {
    const apps = [0, 1].map(
      (on) => ({ name: `shop${on}`, replicas: 2, startMs: 2_000, on: [on, on], isRebalanced: true }) as const,
    )
    // The stalled API prevents rebalancing before the rollout has begun.
    const stall: Fault = { kind: 'api-stall', at: 0, machine: 0, of: 'all', ms: 125_000 }
    const run = await simulate({ ...K3S, apps, faults: [stall, ...faults], calmAt: 300_000, endAt: 230_000 })
    expect(planOf(run.machine(0)).errand?.state).toBe('running')
    return run.count('pods rebalanced')
  }

  test('is rebalanced while a rollout waits for a powered-off server', async () => {
    expect(await rebalancedDuring([crash(100_000, 2, 200_000), RUN_ALL])).toBeGreaterThan(0)
  })

  test('is not rebalanced during a machine’s rollout step', async () => {
    expect(await rebalancedDuring([{ ...RUN_ALL, ms: 200_000 }])).toBe(0)
  })
})

test.for([0, 1, 2, 3, 4])(
  'a resumed command fails on no second machine, although machine %i was skipped and is back',
  async (skipped) => {
    const machine = (skipped + 1) % 5
    const run = await simulate({
      expect: 5,
      servers: 5,
      machines: machines(5),
      distribution: 'none',
      hasGuardedCommands: true,
      faults: [
        crash(30_000, skipped, 30_000),
        { ...RUN_ALL, at: 50_000, machine, end: 'fails' },
        { kind: 'steer-all', at: 90_000, machine, to: 'resume' },
      ],
      calmAt: 120_000,
    })
    const failed = planOf(run.machine(0)).history.filter(({ cause }) => cause === 'run-failed')
    expect(failed).toHaveLength(2)
    expect(failed[1]?.node).toBe(failed[0]?.node)
  },
)

describe('servers with an external database whose Nodes are deleted', () => {
  const DELETION: Fault = { kind: 'delete-nodes', at: 120_000, machine: 0 }
  const EXTERNAL = { ...K3S, k3s: { external: true }, faults: [DELETION], calmAt: 125_000 }

  test.for([2, 3] as const)('restart one at a time, in a cluster of %i', async (count) => {
    const removal: Fault = {
      kind: 'command',
      at: 90_000,
      machine: 0,
      other: 2,
      verb: 'remove',
      as: 'agent',
      authorized: true,
    }
    const run = await simulate({ ...EXTERNAL, faults: count === 2 ? [removal, DELETION] : [DELETION] })
    expectReady(run)
    expect(run.count('restarts for a deleted Node')).toBe(count)
  })

  test('do not restart while one of three servers is off', async () => {
    const run = await simulate({
      ...EXTERNAL,
      faults: [crash(100_000, 2, 200_000), DELETION],
      calmAt: 300_000,
      endAt: 200_000,
    })
    expect(run.count('restarts for a deleted Node')).toBe(0)
  })

  test.for([1, 2, 3, 4, 5, 6])(
    'become ready despite a power cut and lost messages (seed %i)',
    async (seed) => {
      const random = randomFrom(seed, 'power cut')
      const faults = [DELETION, crash(random.between(120_000, 160_000), random.below(3), 20_000)]
      const run = await simulate({
        ...EXTERNAL,
        seed,
        faults,
        network: { lossPerMille: 20 },
        calmAt: 181_000,
      })
      expectReady(run)
      expect(run.count('restarts for a deleted Node')).toBeGreaterThanOrEqual(2)
    },
  )
})
