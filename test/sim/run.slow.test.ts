import { describe, expect, test } from 'vitest'
import { summaryOf, type Tally } from '../../sim/campaign/campaign.ts'
import { tallyInParallel, tallyShare } from '../../sim/campaign/threads.ts'
import { REQUIRED_COUNTERS } from '../../sim/engine/counters.ts'

describe('simulator seeds that run in parallel', () => {
  test('give the same summary as a sequential run', async () => {
    const seeds = { from: 100, count: 16, rerunEvery: 10 }
    const speed = { stepsPerSecond: expect.any(Number) }
    const one = summaryOf([await tallyShare({ ...seeds, first: 0, step: 1 })], 1, [])
    const shared = summaryOf(await tallyInParallel(seeds, 2), 1, [])
    expect(shared).toEqual({ ...one, ...speed })
    expect(one).toMatchObject({ schedules: 16, violations: [] })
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

  test('reports "nothing proven" if a required event, such as a bootstrap, occurred in none of the simulations', () => {
    const counters = new Map(REQUIRED_COUNTERS.map((name) => [name, 1]))
    expect(summaryOf([tally(counters)], 1, REQUIRED_COUNTERS).violations).toEqual([])
    counters.delete('bootstraps')
    expect(summaryOf([tally(counters)], 1, REQUIRED_COUNTERS).violations).toEqual([
      'nothing proven: no bootstraps in 1000 seeds',
    ])
    expect(summaryOf([tally(counters)], 1, []).violations).toEqual([])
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
