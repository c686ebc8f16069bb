import { expect, it } from 'vitest'
import { InterfaceActivity } from '../../../../src/host/net/mesh/interface-activity.ts'
import {
  POLL_ACTIVE_INTERVAL_MS,
  POLL_UNANSWERED_INTERVAL_MS,
} from '../../../../src/host/net/mesh/mesh-timing.ts'

/** Returns the seconds until WireGuard is next polled. `sent` and `received` are packets per second. */
function secondsUntilDue(sent: number, received: number, hasUnresponsivePeer = false): number {
  const activity = new InterfaceActivity()
  activity.recordPoll({ sent: 100, received: 100 }, hasUnresponsivePeer, 0)
  const at = (second: number) => ({ sent: 100 + sent * second, received: 100 + received * second })
  for (let second = 1; second <= 60; second++)
    if (activity.isPollDue(at(second), second * 1_000)) return second
  return Number.POSITIVE_INFINITY
}

it.for<[string, number, number]>([
  [
    'polls WireGuard’s peer statistics at the shortest interval if sent packets get no response',
    secondsUntilDue(5, 0),
    POLL_UNANSWERED_INTERVAL_MS / 1_000,
  ],
  [
    'polls WireGuard’s peer statistics at a longer interval while peers answer mesh traffic',
    secondsUntilDue(5, 5),
    POLL_ACTIVE_INTERVAL_MS / 1_000,
  ],
  [
    'polls WireGuard’s peer statistics at the shortest interval if even one peer is unresponsive',
    secondsUntilDue(5, 5, true),
    POLL_UNANSWERED_INTERVAL_MS / 1_000,
  ],
  [
    'does not poll WireGuard’s peer statistics while the mesh interface only receives packets',
    secondsUntilDue(0, 5),
    Number.POSITIVE_INFINITY,
  ],
])('the daemon %s', ([, seconds, expected]) => {
  expect(seconds).toBe(expected)
})
