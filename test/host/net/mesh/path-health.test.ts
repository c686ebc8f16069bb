import { describe, expect, it } from 'vitest'
import type { PathKind } from '../../../../src/core/plan/specs.ts'
import { PUNCH_BACKOFF_MAX_MS, PUNCH_BACKOFF_MIN_MS } from '../../../../src/host/net/mesh/mesh-timing.ts'
import {
  afterPunching,
  becameUnresponsive,
  isPunchingDue,
  isUnresponsive,
  nextPathHealth,
  type PathHealth,
} from '../../../../src/host/net/mesh/path-health.ts'

/** Polls a path, by default every two seconds. `sent` and `received` are the increases of the byte counters. */
function watch(path: PathKind) {
  let health: PathHealth | null = null
  let [now, sentBytes, receivedBytes] = [0, 0, 0]
  return {
    look(sent: number, received: number, hasMoved = false, afterMs = 2_000): PathHealth {
      now += afterMs
      sentBytes += sent
      receivedBytes += received
      const seen = { endpoint: null, allowedIps: [], handshakeS: 1, keepaliveS: 25, receivedBytes, sentBytes }
      health = nextPathHealth(health, path, seen, hasMoved, now)
      return health
    },
    /** Simulates a hole-punching attempt that changes nothing. */
    searched(): void {
      if (health !== null) health = afterPunching(health, now)
    },
    isDue: () => health !== null && isPunchingDue(health, now),
    last: () => health,
  }
}

describe('a direct WireGuard connection to a mesh peer', () => {
  it('counts as unresponsive after two readings of its traffic counters show data sent and none received', () => {
    const peer = watch('direct')
    peer.look(1_000, 1_000)
    expect(isUnresponsive(peer.look(1_000, 0))).toBe(false)
    expect(isUnresponsive(peer.look(1_000, 0))).toBe(true)
  })

  it('does not count as unresponsive if its traffic counters were read less than one round trip apart', () => {
    const peer = watch('direct')
    peer.look(1_000, 1_000)
    expect(isUnresponsive(peer.look(1_000, 0, false, 30_000))).toBe(false)
    for (let i = 0; i < 10; i++) expect(isUnresponsive(peer.look(1_000, 0, false, 20))).toBe(false)
  })

  it('stays healthy while only keepalives are sent, or while the peer responds', () => {
    const peer = watch('direct')
    for (let i = 0; i < 50; i++) expect(isUnresponsive(peer.look(32, 0))).toBe(false)
    for (let i = 0; i < 50; i++) expect(isUnresponsive(peer.look(1_000, i % 2 === 0 ? 0 : 32))).toBe(false)
  })

  it('triggers hole punching at most three times if the peer answers continuous traffic only with keepalives', () => {
    const peer = watch('direct')
    let searches = 0
    for (let i = 1; i <= 500; i++) {
      peer.look(1_000, i % 5 === 0 ? 32 : 0)
      if (!peer.isDue()) continue
      searches += 1
      peer.searched()
    }
    expect(searches).toBeLessThan(4)
  })
})

describe('a relayed WireGuard connection to a mesh peer', () => {
  it('is flagged as unresponsive once per outage, not at every check during the outage', () => {
    const peer = watch('relayed')
    const flagged = [1, 0, 0, 0, 0, 1, 1, 0, 0, 0].map((received, i, all) => {
      const before = i === 0 ? null : peer.last()
      return becameUnresponsive(before, peer.look(1_000, received)) ? all.length - i : 0
    })
    expect(flagged.filter((at) => at > 0)).toEqual([8, 2])
  })

  it('retries hole punching with back-off, and immediately when the peer’s address changes', () => {
    const peer = watch('relayed')
    const pauses: number[] = []
    for (let i = 0, last = 0; i < 1_500; i++) {
      peer.look(100, 100)
      if (!peer.isDue()) continue
      pauses.push((i - last) * 2_000)
      last = i
      peer.searched()
    }
    expect(pauses).toEqual(pauses.toSorted((a, b) => a - b))
    expect(pauses.at(-1)).toBe(PUNCH_BACKOFF_MAX_MS)
    expect(pauses.length).toBeGreaterThan(Math.log2(PUNCH_BACKOFF_MAX_MS / PUNCH_BACKOFF_MIN_MS))
    expect(peer.isDue()).toBe(false)
    peer.look(100, 100, true)
    expect(peer.isDue()).toBe(true)
  })
})
