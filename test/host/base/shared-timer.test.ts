import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { coalescedSleep, pollEvery, runDuePolls } from '../../../src/host/base/shared-timer.ts'

describe('the timer that batches the daemon’s periodic polls', () => {
  const ends: (() => void)[] = []
  const counted = (everyMs: number) => {
    const look = vi.fn(() => performance.now())
    ends.push(pollEvery(everyMs, look))
    return { times: () => look.mock.results.map(({ value }) => value), look }
  }
  beforeEach(() => void vi.useFakeTimers())
  afterEach(() => {
    for (const end of ends.splice(0)) end()
    vi.useRealTimers()
  })

  it('runs polls that have different intervals in the same wake-up', () => {
    const often = counted(1_000)
    vi.advanceTimersByTime(300)
    const seldom = counted(3_000)
    vi.advanceTimersByTime(12_000)
    expect(often.times()).toHaveLength(12)
    expect(seldom.times()).toHaveLength(4)
    expect(often.times()).toEqual(expect.arrayContaining(seldom.times()))
  })

  it('runs a poll that is almost due ahead of time if the daemon is already awake', async () => {
    const { look } = counted(1_000)
    vi.advanceTimersByTime(1_000)
    runDuePolls()
    await Promise.resolve()
    expect(look).toHaveBeenCalledTimes(1)
    vi.advanceTimersByTime(800)
    runDuePolls()
    runDuePolls()
    await Promise.resolve()
    expect(look).toHaveBeenCalledTimes(2)
    vi.advanceTimersByTime(900)
    expect(look).toHaveBeenCalledTimes(2)
    vi.advanceTimersByTime(100)
    expect(look).toHaveBeenCalledTimes(3)
  })

  it('does not run a poll that another poll has cancelled', () => {
    const end = pollEvery(1_000, () => ends.splice(0).forEach((stop) => void stop()))
    const { look } = counted(1_000)
    vi.advanceTimersByTime(3_000)
    end()
    expect(look).not.toHaveBeenCalled()
    expect(vi.getTimerCount()).toBe(0)
  })

  it('is cancelled if the only pending sleep is aborted', async () => {
    const ending = new AbortController()
    const sleeping = coalescedSleep(60_000, ending.signal)
    ending.abort()
    await sleeping
    await coalescedSleep(60_000, ending.signal)
    expect(vi.getTimerCount()).toBe(0)
  })
})
