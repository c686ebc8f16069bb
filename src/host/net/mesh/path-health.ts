/**
 * Uses WireGuard's byte counters to decide when to try hole punching: with exponential backoff on a relayed path, and
 * on a direct path when sent data gets no reply.
 */

import { backOffMs } from '../../../core/base/back-off.ts'
import type { PathKind } from '../../../core/plan/specs.ts'
import { POLL_UNANSWERED_INTERVAL_MS, PUNCH_BACKOFF_MAX_MS, PUNCH_BACKOFF_MIN_MS } from './mesh-timing.ts'
import type { WireguardPeer } from './wg.ts'

/** The size of a WireGuard keepalive. A byte counter that grows by more indicates real traffic. */
const KEEPALIVE_BYTES = 32
/** A path is suspected to be dead once sent data has gone unanswered for this long. */
const REPLY_TIMEOUT_MS = 2 * POLL_UNANSWERED_INTERVAL_MS
/**
 * A direct path counts as unresponsive when sent data gets no reply within a timeout. Each false alarm doubles that
 * timeout, up to this many times.
 */
const TIMEOUT_DOUBLINGS_MAX = 3
/** A direct WireGuard connection counts as recovered once this many consecutive polls show data from the peer. */
const HEALTHY_POLLS_MIN = 2

export interface PathHealth {
  readonly path: PathKind
  readonly since: number
  readonly updatedAt: number
  readonly receivedBytes: number
  readonly sentBytes: number
  /** How long data sent to the peer has gone unanswered, in milliseconds. */
  readonly unansweredMs: number
  /** The number of consecutive polls that showed new data from the peer. */
  readonly answeredPolls: number
  /** The number of hole punching attempts since the backoff was last reset. */
  readonly failures: number
  readonly nextPunchAt: number
}

export function nextPathHealth(
  previous: PathHealth | null,
  path: PathKind,
  observed: WireguardPeer | null,
  hasMoved: boolean,
  now: number,
): PathHealth {
  const { receivedBytes = 0, sentBytes = 0 } = observed ?? {}
  if (previous === null || previous.path !== path) {
    const punchAt = now + PUNCH_BACKOFF_MIN_MS
    const zeroCounters = { unansweredMs: 0, answeredPolls: 0, failures: 0 }
    return {
      path,
      since: now,
      updatedAt: now,
      receivedBytes,
      sentBytes,
      ...zeroCounters,
      nextPunchAt: punchAt,
    }
  }

  const isAnswered = receivedBytes !== previous.receivedBytes
  const hasSent = sentBytes - previous.sentBytes > KEEPALIVE_BYTES
  // Estimate how long the data sent since the last poll has waited for a reply. Polls can be far apart and the data may
  // have been sent just now, so cap the estimate. Otherwise a healthy path could look dead.
  const waitedMs = hasSent ? Math.min(now - previous.updatedAt, POLL_UNANSWERED_INTERVAL_MS) : 0
  const answeredPolls = isAnswered ? previous.answeredPolls + 1 : 0

  // Reset the retry backoff of NAT hole punching if an IP address has changed, or the peer is directly reachable again.
  const resetsBackoff = hasMoved || (path === 'direct' && answeredPolls >= HEALTHY_POLLS_MIN)
  return {
    path,
    since: previous.since,
    updatedAt: now,
    receivedBytes,
    sentBytes,
    unansweredMs: isAnswered ? 0 : previous.unansweredMs + waitedMs,
    answeredPolls,
    failures: resetsBackoff ? 0 : previous.failures,
    nextPunchAt: hasMoved ? now : previous.nextPunchAt,
  }
}

export const isUnresponsive = ({ path, unansweredMs, failures }: PathHealth): boolean =>
  path === 'direct' &&
  unansweredMs >= backOffMs(Math.min(failures, TIMEOUT_DOUBLINGS_MAX) + 1, REPLY_TIMEOUT_MS)

/** Whether a peer that is reached through a relay has just timed out: data was sent to it, but nothing came back. */
export const becameUnresponsive = (
  previous: PathHealth | null,
  { path, unansweredMs }: PathHealth,
): boolean =>
  path === 'relayed' && unansweredMs >= REPLY_TIMEOUT_MS && (previous?.unansweredMs ?? 0) < REPLY_TIMEOUT_MS

/** Whether sent data is waiting for a reply, so that the path must be polled frequently. */
export const isDoubtful = ({ path, unansweredMs }: PathHealth): boolean =>
  unansweredMs > 0 && (path === 'direct' || (path === 'relayed' && unansweredMs < REPLY_TIMEOUT_MS))

export const isPunchingDue = (health: PathHealth, now: number): boolean =>
  health.path === 'relayed' ? now >= health.nextPunchAt : isUnresponsive(health)

export const afterPunching = (health: PathHealth, now: number): PathHealth => ({
  ...health,
  unansweredMs: 0,
  failures: health.failures + 1,
  nextPunchAt: now + backOffMs(health.failures + 2, PUNCH_BACKOFF_MIN_MS, PUNCH_BACKOFF_MAX_MS),
})
