/**
 * Tells by WireGuard's counters when hole punching is due: for a relayed path with growing pauses, for a
 * direct one if data gets no answer. Pure.
 */
import type { PathKind } from '../../../core/plan/orders.ts'
import { POLL_BUSY_MS, PUNCH_MAX_MS, PUNCH_MIN_MS } from './mesh-timing.ts'
import type { WireguardPeer } from './wg.ts'

/** More is data, or its answer. */
const KEEPALIVE_BYTES = 32
/** Then unanswered data makes a path suspect. */
const SILENT_MS = 2 * POLL_BUSY_MS
/** Each wrong suspicion doubles that. */
const DOUBLINGS_MAX = 3
/** So often in a row a talking peer was heard. */
const TALKING_LOOKS = 2

export interface PathHealth {
  readonly path: PathKind
  readonly since: number
  readonly at: number
  readonly receivedBytes: number
  readonly sentBytes: number
  /** How long data goes unanswered. Two looks may lie within one round trip. */
  readonly silentMs: number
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
    const none = { silentMs: 0, answered: 0, failures: 0 }
    return { path, since: now, at: now, receivedBytes, sentBytes, ...none, punchAt }
  }
  const isAnswered = receivedBytes !== before.receivedBytes
  const hasSent = sentBytes - before.sentBytes > KEEPALIVE_BYTES
  // After a pause, data may have just left.
  const waitedMs = hasSent ? Math.min(now - before.at, POLL_BUSY_MS) : 0
  const answered = isAnswered ? before.answered + 1 : 0
  // Its silence has a new reason.
  const isFresh = hasMoved || (path === 'direct' && answered >= TALKING_LOOKS)
  return {
    path,
    since: before.since,
    at: now,
    receivedBytes,
    sentBytes,
    silentMs: isAnswered ? 0 : before.silentMs + waitedMs,
    answered,
    failures: isFresh ? 0 : before.failures,
    punchAt: hasMoved ? now : before.punchAt,
  }
}

export const isSilent = ({ path, silentMs, failures }: PathHealth): boolean =>
  path === 'direct' && silentMs >= SILENT_MS * 2 ** Math.min(failures, DOUBLINGS_MAX)

/** Once per silence. The relayed connection may be dead. */
export const fellSilent = (before: PathHealth | null, { path, silentMs }: PathHealth): boolean =>
  path === 'relayed' && silentMs >= SILENT_MS && (before?.silentMs ?? 0) < SILENT_MS

export const isDoubtful = ({ path, silentMs }: PathHealth): boolean =>
  silentMs > 0 && (path === 'direct' || (path === 'relayed' && silentMs < SILENT_MS))

export const isPunchingDue = (outlook: PathHealth, now: number): boolean =>
  outlook.path === 'relayed' ? now >= outlook.punchAt : isSilent(outlook)

export const afterPunching = (outlook: PathHealth, now: number): PathHealth => ({
  ...outlook,
  silentMs: 0,
  failures: outlook.failures + 1,
  punchAt: now + Math.min(PUNCH_MIN_MS * 2 ** (outlook.failures + 1), PUNCH_MAX_MS),
})
