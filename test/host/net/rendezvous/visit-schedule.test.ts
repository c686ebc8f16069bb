import { describe, expect, it } from 'vitest'
import {
  PEER_LOST_AFTER_MS,
  REPUBLISH_INTERVAL_MS,
  type Reachability,
  UNREACHABLE_BACKOFF_MAX_MS,
  VISIT_BACKOFF_MAX_MS,
  VISIT_BACKOFF_MIN_MS,
  VisitSchedule,
} from '../../../../src/host/net/rendezvous/visit-schedule.ts'

describe('a machine that polls a rendezvous to find its peers', () => {
  it('doubles the polling interval up to a limit while the cluster is not found, and polls hourly once the cluster is found', () => {
    const schedule = new VisitSchedule()
    const pauses = Array.from({ length: 12 }, () => {
      schedule.recordVisit(true, true, 0)
      return schedule.nextDelayMs(0)
    })
    expect(pauses.slice(0, 3)).toEqual([
      VISIT_BACKOFF_MIN_MS,
      2 * VISIT_BACKOFF_MIN_MS,
      4 * VISIT_BACKOFF_MIN_MS,
    ])
    expect(pauses.at(-1)).toBe(VISIT_BACKOFF_MAX_MS)
    schedule.observeLeader(true, 1_000)
    expect(schedule.nextDelayMs(1_000)).toBe(REPUBLISH_INTERVAL_MS)
  })

  it('keeps the polling interval short while the rendezvous does not answer', () => {
    const schedule = new VisitSchedule()
    for (let i = 0; i < 12; i++) schedule.recordVisit(false, false, 0)
    expect(schedule.nextDelayMs(0)).toBe(UNREACHABLE_BACKOFF_MAX_MS)
  })

  it('returns to the shortest polling interval after losing contact with the cluster, but not during a brief leader election', () => {
    const schedule = new VisitSchedule()
    schedule.observeLeader(true, 0)
    schedule.recordVisit(true, true, 0)
    schedule.observeLeader(false, PEER_LOST_AFTER_MS - 1)
    expect(schedule.nextDelayMs(PEER_LOST_AFTER_MS - 1)).toBe(REPUBLISH_INTERVAL_MS)
    expect(schedule.nextDelayMs(PEER_LOST_AFTER_MS)).toBe(VISIT_BACKOFF_MIN_MS)
  })

  /** Returns the minutes at which a connected member, polling once a minute, contacts the rendezvous. */
  const visits = (hours: number, at: (minute: number) => Partial<Reachability>): number[] => {
    const schedule = new VisitSchedule()
    const minutes: number[] = []
    for (let minute = 0, last = 0; minute < hours * 60; minute++) {
      const now = minute * 60_000
      schedule.observeLeader(true, now)
      schedule.observeReachability(
        { hasMoved: false, inboundPeers: [], isUnreachable: () => false, ...at(minute) },
        now,
      )
      if (minute > 0 && now - last < schedule.nextDelayMs(now)) continue
      schedule.recordVisit(true, true, now)
      minutes.push(minute)
      last = now
    }
    return minutes
  }

  it('polls once ahead of schedule if the machine’s IP address changes, or if a peer that had dialled the machine becomes unreachable', () => {
    expect(visits(3, () => ({}))).toEqual([0, 60, 120])
    const isGone = (minute: number): Partial<Reachability> => ({
      inboundPeers: minute < 10 ? ['a', 'b'] : ['b'],
      isUnreachable: (member) => member === 'a' && minute >= 10,
    })
    expect(visits(2, isGone)).toEqual([0, 11, 71])
    expect(visits(2, (minute) => ({ hasMoved: minute === 20 }))).toEqual([0, 20, 80])
  })

  it('returns to the shortest polling interval after moving to another network', () => {
    const schedule = new VisitSchedule()
    for (let i = 0; i < 12; i++) schedule.recordVisit(false, true, 0)
    schedule.observeReachability({ hasMoved: true, inboundPeers: [], isUnreachable: () => false }, 0)
    expect(schedule.nextDelayMs(0)).toBe(VISIT_BACKOFF_MIN_MS)
  })

  it('polls at most about six times per hour, even if a different peer becomes unreachable every minute', () => {
    const isGoing = (minute: number): Partial<Reachability> => ({
      inboundPeers: [`${minute}`],
      isUnreachable: (member) => member !== `${minute}`,
    })
    expect(visits(10, isGoing).length).toBeLessThan(10 * 6 + 5)
  })

  it('keeps the polling interval short until a rendezvous has stored the machine’s addresses', () => {
    const schedule = new VisitSchedule()
    schedule.observeLeader(true, 0)
    schedule.recordVisit(false, true, 0)
    expect(schedule.nextDelayMs(0)).toBe(VISIT_BACKOFF_MIN_MS)
  })
})
