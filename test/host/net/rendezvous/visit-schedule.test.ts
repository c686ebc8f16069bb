import { describe, expect, it } from 'vitest'
import {
  LOST_MS,
  PAUSE_MAX_MS,
  PAUSE_MIN_MS,
  type Reachability,
  SETTLED_PAUSE_MS,
  UNREACHED_MAX_MS,
  VisitSchedule,
} from '../../../../src/host/net/rendezvous/visit-schedule.ts'

describe('the pause between two visits', () => {
  it('grows after each failure, and is an hour with a cluster', () => {
    const patience = new VisitSchedule()
    const pauses = Array.from({ length: 12 }, () => {
      patience.visited(true, true, 0)
      return patience.pauseMs(0)
    })
    expect(pauses.slice(0, 3)).toEqual([PAUSE_MIN_MS, 2 * PAUSE_MIN_MS, 4 * PAUSE_MIN_MS])
    expect(pauses.at(-1)).toBe(PAUSE_MAX_MS)
    patience.sees(true, 1_000)
    expect(patience.pauseMs(1_000)).toBe(SETTLED_PAUSE_MS)
  })

  it('stays short while no rendezvous answers', () => {
    const patience = new VisitSchedule()
    for (let i = 0; i < 12; i++) patience.visited(false, false, 0)
    expect(patience.pauseMs(0)).toBe(UNREACHED_MAX_MS)
  })

  it('ends soon after the cluster is lost, and not in an election', () => {
    const patience = new VisitSchedule()
    patience.sees(true, 0)
    patience.visited(true, true, 0)
    patience.sees(false, LOST_MS - 1)
    expect(patience.pauseMs(LOST_MS - 1)).toBe(SETTLED_PAUSE_MS)
    expect(patience.pauseMs(LOST_MS)).toBe(PAUSE_MIN_MS)
  })

  /** By a machine that has its cluster, and looks each minute. */
  const visits = (hours: number, at: (minute: number) => Partial<Reachability>): number[] => {
    const patience = new VisitSchedule()
    const minutes: number[] = []
    for (let minute = 0, last = 0; minute < hours * 60; minute++) {
      const now = minute * 60_000
      patience.sees(true, now)
      patience.stands({ hasMoved: false, callers: [], isUnreachable: () => false, ...at(minute) }, now)
      if (minute > 0 && now - last < patience.pauseMs(now)) continue
      patience.visited(true, true, now)
      minutes.push(minute)
      last = now
    }
    return minutes
  }

  it('ends early once if inbound peers are silent, or this machine has other addresses', () => {
    expect(visits(3, () => ({}))).toEqual([0, 60, 120])
    const isGone = (minute: number): Partial<Reachability> => ({
      callers: minute < 10 ? ['a', 'b'] : ['b'],
      isUnreachable: (member) => member === 'a' && minute >= 10,
    })
    expect(visits(2, isGone)).toEqual([0, 11, 71])
    expect(visits(2, (minute) => ({ hasMoved: minute === 20 }))).toEqual([0, 20, 80])
  })

  it('ends at once for a machine that comes to another network after hours without one', () => {
    const patience = new VisitSchedule()
    for (let i = 0; i < 12; i++) patience.visited(false, true, 0)
    patience.stands({ hasMoved: true, callers: [], isUnreachable: () => false }, 0)
    expect(patience.pauseMs(0)).toBe(PAUSE_MIN_MS)
  })

  it('ends seldom in a cluster where machines come and go all the time', () => {
    const isGoing = (minute: number): Partial<Reachability> => ({
      callers: [`${minute}`],
      isUnreachable: (member) => member !== `${minute}`,
    })
    expect(visits(10, isGoing).length).toBeLessThan(10 * 6 + 5)
  })

  it('is short while nobody stores the address', () => {
    const patience = new VisitSchedule()
    patience.sees(true, 0)
    patience.visited(false, true, 0)
    expect(patience.pauseMs(0)).toBe(PAUSE_MIN_MS)
  })
})
