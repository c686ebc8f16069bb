/** Tests protocol rule 37: the decisions in their own simulation, and the leader's view in the cluster simulator. */
import { expect, test } from 'vitest'
import { machines } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import { DECISIONS, runHangs } from '../../sim/hangs/run.ts'
import { crash, simulate } from './run-scenario.ts'

const SEEDS = Array.from({ length: 100 }, (_, seed) => seed)

test('hangs, crashes and skewed clocks do not break rule 37', () => {
  const events = new Set(SEEDS.flatMap((seed) => [...runHangs(seed).keys()]))
  expect([...events]).toEqual(
    expect.arrayContaining(['withdraw', 'restore', 'restarts', 'early restarts', 'daemon crashes', 'off']),
  )
})

const ignoring =
  (ignored: string): typeof DECISIONS.stalledPodAction =>
  (...inputs) => {
    const action = DECISIONS.stalledPodAction(...inputs)
    return action === ignored ? 'leave' : action
  }

test.each<[string, Partial<typeof DECISIONS>]>([
  ['kept ready for too long', { heartbeatWindow: (_, lease, until) => ({ lease, until }) }],
  ['not kept ready', { heartbeatWindow: (_, lease) => ({ lease, until: 0 }) }],
  ['outdated routes', { stalledPodAction: ignoring('withdraw') }],
  ['Service is empty', { stalledPodAction: ignoring('restore') }],
  [
    'restarted early',
    {
      createWatch() {
        const watch = DECISIONS.createWatch()
        return { judge: (sample, now) => watch.judge({ ...sample, idleCpuTicks: 0 }, now) }
      },
    },
  ],
])('the simulation detects a planted bug as “%s”', (violation, planted) => {
  expect(() => SEEDS.map((seed) => runHangs(seed, { ...DECISIONS, ...planted }))).toThrow(violation)
})

const AT = 120_000
const hang = (machine: number, ms: number): Fault => ({ kind: 'k3s-hang', at: AT, machine, ms })

/** Runs three servers and an agent, and returns the simulator's counter. */
async function countsAfter(afterMs: number, faults: Fault[], failoverAfterMs = 6_000): Promise<number[]> {
  const run = await simulate({
    expect: 4,
    machines: machines(4).map((_, index) => ({ preference: index < 3 ? 'prefer' : 'avoid' })),
    servers: 3,
    distribution: 'k3s',
    membership: { failoverAfterMs },
    faults,
    calmAt: AT + 200_000,
    endAt: AT + afterMs,
  })
  const stillStalled = run.machines.flatMap(({ state }) => [...(state?.failover.stalledSince ?? [])])
  return [
    run.count('stalled machines'),
    run.count('stalled machines that missed a failure'),
    stillStalled.length,
  ]
}

test.each([0, 1, 2, 3])('the leader routes around machine %i within 3 s of its stall', async (machine) => {
  expect(await countsAfter(3_000, [hang(machine, 60_000)])).toEqual([1, 0, 1])
})

test('a machine is no longer stalled once it is ready again', async () => {
  expect(await countsAfter(30_000, [hang(3, 20_000)])).toEqual([1, 0, 0])
})

test('a stalled machine has missed a failure that follows its stall, but not an earlier one', async () => {
  expect(await countsAfter(25_000, [hang(1, 60_000), crash(AT + 10_000, 3, 100_000)])).toEqual([1, 1, 1])
  expect(await countsAfter(25_000, [hang(1, 60_000), crash(AT - 40_000, 3, 100_000)])).toEqual([1, 0, 1])
})

test('the leader does nothing with `failover_after: never`', async () => {
  expect(await countsAfter(20_000, [hang(3, 60_000)], 0)).toEqual([0, 0, 0])
})
