/**
 * Uses WireGuard's byte counters to decide when to try hole punching: with exponential backoff on a relayed path, and
 * on a direct path when sent data gets no reply.
 */

import { backOffMs } from '../../../core/base/back-off.ts'
import type { PathKind } from '../../../core/plan/orders.ts'
import { POLL_BUSY_MS, PUNCH_MAX_MS, PUNCH_MIN_MS } from './mesh-timing.ts'
import type { WireguardPeer } from './wg.ts'

/** The size of a WireGuard keepalive. A byte counter that grows by more indicates real traffic. */
const KEEPALIVE_BYTES = 32
/** A path is suspected to be dead once sent data has gone unanswered for this long. */
const UNANSWERED_MS = 2 * POLL_BUSY_MS
/**
 * A direct path counts as unresponsive when sent data gets no reply within a timeout. Each false alarm doubles that
 * timeout, up to this many times.
 */
const DOUBLINGS_MAX = 3
/** A direct WireGuard connection counts as recovered once this many consecutive polls show data from the peer. */
const HEALTHY_POLLS = 2

export interface PathHealth {
  readonly path: PathKind
  readonly since: number
  readonly at: number
  readonly receivedBytes: number
  readonly sentBytes: number
  /** How long data sent to the peer has gone unanswered, in milliseconds. */
  readonly unansweredMs: number
  readonly answered: number
  readonly failures: number
  readonly punchAt: number
}

export function nextPathHealth(
  before: PathHealth | null,
  path: PathKind,
  seen: WireguardPeer | null,
  hasMoved: boolean,
  now: number,
): PathHealth {
  const { receivedBytes = 0, sentBytes = 0 } = seen ?? {}
  if (before === null || before.path !== path) {
    const punchAt = now + PUNCH_MIN_MS
    const none = { unansweredMs: 0, answered: 0, failures: 0 }
    return { path, since: now, at: now, receivedBytes, sentBytes, ...none, punchAt }
  }
  const isAnswered = receivedBytes !== before.receivedBytes
  const hasSent = sentBytes - before.sentBytes > KEEPALIVE_BYTES
  // Estimate how long the data sent since the last poll has waited for a reply. Polls can be far apart and the data may
  // have been sent just now, so cap the estimate. Otherwise a healthy path could look dead.
  const waitedMs = hasSent ? Math.min(now - before.at, POLL_BUSY_MS) : 0
  const answered = isAnswered ? before.answered + 1 : 0
  // Reset the retry backoff of NAT hole punching if an IP address has changed, or the peer is directly reachable again.
  const isFresh = hasMoved || (path === 'direct' && answered >= HEALTHY_POLLS)
  return {
    path,
    since: before.since,
    at: now,
    receivedBytes,
    sentBytes,
    unansweredMs: isAnswered ? 0 : before.unansweredMs + waitedMs,
    answered,
    failures: isFresh ? 0 : before.failures,
    punchAt: hasMoved ? now : before.punchAt,
  }
}

export const isUnresponsive = ({ path, unansweredMs, failures }: PathHealth): boolean =>
  path === 'direct' && unansweredMs >= backOffMs(Math.min(failures, DOUBLINGS_MAX) + 1, UNANSWERED_MS)

/** Whether a peer that is reached through a relay has just timed out: data was sent to it, but nothing came back. */
export const becameUnresponsive = (before: PathHealth | null, { path, unansweredMs }: PathHealth): boolean =>
  path === 'relayed' && unansweredMs >= UNANSWERED_MS && (before?.unansweredMs ?? 0) < UNANSWERED_MS

export const isDoubtful = ({ path, unansweredMs }: PathHealth): boolean =>
  unansweredMs > 0 && (path === 'direct' || (path === 'relayed' && unansweredMs < UNANSWERED_MS))

export const isPunchingDue = (health: PathHealth, now: number): boolean =>
  health.path === 'relayed' ? now >= health.punchAt : isUnresponsive(health)

export const afterPunching = (health: PathHealth, now: number): PathHealth => ({
  ...health,
  unansweredMs: 0,
  failures: health.failures + 1,
  punchAt: now + backOffMs(health.failures + 2, PUNCH_MIN_MS, PUNCH_MAX_MS),
})
