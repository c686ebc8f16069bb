/** CI runs different seeds for every commit. */
import { spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { describe, expect, test } from 'vitest'
import { summaryOf, type Tally } from '../../sim/campaign/campaign.ts'
import { tallyEverywhere, tallyShare } from '../../sim/campaign/threads.ts'
import { REQUIRED_COUNTERS } from '../../sim/engine/counters.ts'

const run = (...args: readonly string[]) =>
  spawnSync(process.execPath, [fileURLToPath(new URL('../../sim/run.ts', import.meta.url)), ...args], {
    encoding: 'utf8',
    maxBuffer: 1 << 26,
  })

describe('simulator seeds that run in parallel', () => {
  test('give the same summary as a sequential run', async () => {
    const seeds = { from: 100, count: 16, twiceEvery: 10 }
    const speed = { stepsPerSecond: expect.any(Number) }
    const one = summaryOf([await tallyShare({ ...seeds, first: 0, step: 1 })], 1, [])
    const shared = summaryOf(await tallyEverywhere(seeds), 1, [])
    expect(shared).toEqual({ ...one, ...speed })
    expect(one).toMatchObject({ schedules: 16, violations: [] })
  })

  test('are distributed without gaps or duplicates', async () => {
    const seeds = { from: 7, count: 5, twiceEvery: 50 }
    const shares = await Promise.all([0, 1, 2].map((first) => tallyShare({ ...seeds, first, step: 3 })))
    expect(shares.map(({ schedules }) => schedules)).toEqual([2, 2, 1])
  })
})

describe('the simulator’s summary', () => {
  const tally = (counts: ReadonlyMap<string, number>): Tally => ({
    schedules: 1_000,
    steps: 10,
    cpuMs: 1_000,
    virtualMs: 1,
    counts,
    readyMs: [5, 1],
    failures: [],
  })

  test('reports a violation if a required event never occurred', () => {
    const moved = new Map(REQUIRED_COUNTERS.map((name) => [name, 1]))
    expect(summaryOf([tally(moved)], 1, REQUIRED_COUNTERS).violations).toEqual([])
    moved.delete('bootstraps')
    expect(summaryOf([tally(moved)], 1, REQUIRED_COUNTERS).violations).toEqual([
      'nothing proven: no bootstraps in 1000 seeds',
    ])
    expect(summaryOf([tally(moved)], 1, []).violations).toEqual([])
  })

  test('adds up the counters of all workers', () => {
    const [a, b] = [new Map(REQUIRED_COUNTERS.map((name) => [name, 1])), new Map([['bootstraps', 2]])]
    const summary = summaryOf([tally(a), tally(b)], 2, REQUIRED_COUNTERS)
    expect(summary.violations).toEqual([])
    expect(summary.counters.bootstraps).toBe(3)
    expect(summary).toMatchObject({
      schedules: 2_000,
      stepsPerSecond: 10,
      readyAfterCalmMs: { median: 5, most: 5 },
    })
  })
})

test('--shrink requires --seed or --schedule', () => {
  const { status, stderr } = run('--shrink')
  expect(status).toBe(2)
  expect(stderr).toContain('--shrink goes with --seed or --schedule')
})
