/**
 * Detects dead connections. A pulled cable closes no socket, and TCP times out only after about 15 minutes.
 *
 * Every message must be acknowledged by any other message or by an empty frame. Replies are acknowledged too, with a
 * longer deadline: an agent sends a heartbeat, the leader replies, and the next heartbeat acknowledges the reply.
 */

/** If nothing is sent to a peer within this time after its message, an empty frame is sent as the acknowledgement. */
export const ACK_DELAY_MS = 2_200
/** A connection counts as dead if a message is not acknowledged within this time, which allows for a busy peer. */
export const ACK_TIMEOUT_MS = 5_000
/**
 * A reply from a peer is acknowledged by our next message to that peer, or by an empty frame after REPLY_ACK_DELAY_MS.
 * Without an acknowledgement, the peer closes the connection after REPLY_ACK_TIMEOUT_MS. Both times exceed an agent's
 * heartbeat interval (4 s), so an empty frame is rarely needed.
 */
export const REPLY_ACK_DELAY_MS = 8_000
export const REPLY_ACK_TIMEOUT_MS = 12_000
/** The keepalive interval of an idle connection. It costs 3 bytes/s and keeps NAT mappings open. */
export const IDLE_KEEPALIVE_INTERVAL_MS = 60_000
/** An idle connection counts as dead after two missed keepalives. */
export const IDLE_CONNECTION_TIMEOUT_MS = 150_000

const STALL_THRESHOLD_MS = 50
/**
 * After this process stalls, for example under CPU overload, peer timeouts are extended by the length of the stall plus
 * at most this margin. The cap lets an overloaded machine still detect a dead peer within 20 s.
 */
const STALL_GRACE_MAX_MS = 750

/**
 * Returns the extra time that peers get to reply after this process was stalled for `lateMs`. The result exceeds the
 * stall, because peers in VMs or containers on the same overloaded host may have stalled too.
 */
export const stallGraceMs = (lateMs: number): number =>
  lateMs < STALL_THRESHOLD_MS ? 0 : lateMs + Math.min(4 * lateMs, STALL_GRACE_MAX_MS)

interface PeerTimes {
  sentAt: number
  receivedAt: number
  /** When the first message that the peer has not yet acknowledged was sent. */
  unackedMessageSentAt: number | null
  unackedReplySentAt: number | null
  /** When the first message that this node has not yet acknowledged was received. */
  unackedMessageReceivedAt: number | null
  unackedReplyReceivedAt: number | null
}

export class Liveness {
  readonly #peers = new Map<string, PeerTimes>()

  begin(peer: string, now: number): void {
    this.#peers.set(peer, {
      sentAt: now,
      receivedAt: now,
      unackedMessageSentAt: null,
      unackedReplySentAt: null,
      unackedMessageReceivedAt: null,
      unackedReplyReceivedAt: null,
    })
  }

  end(peer: string): void {
    this.#peers.delete(peer)
  }

  recordSent(peer: string, isEmpty: boolean, now: number): void {
    const times = this.#peers.get(peer)
    if (times === undefined) return

    const isReply = times.unackedMessageReceivedAt !== null
    times.sentAt = now
    times.unackedMessageReceivedAt = null
    times.unackedReplyReceivedAt = null

    if (isEmpty) return
    if (isReply) times.unackedReplySentAt ??= now
    else times.unackedMessageSentAt ??= now
  }

  recordReceived(peer: string, isEmpty: boolean, now: number): void {
    const times = this.#peers.get(peer)
    if (times === undefined) return

    const isReply = times.unackedMessageSentAt !== null
    times.receivedAt = now
    times.unackedMessageSentAt = null
    times.unackedReplySentAt = null

    if (isEmpty) return
    if (isReply) times.unackedReplyReceivedAt ??= now
    else times.unackedMessageReceivedAt ??= now
  }

  peersOwedAck(now: number): string[] {
    return this.#peersWhere(
      ({ unackedMessageReceivedAt, unackedReplyReceivedAt, sentAt }) =>
        hasElapsed(unackedMessageReceivedAt, ACK_DELAY_MS, now) ||
        hasElapsed(unackedReplyReceivedAt, REPLY_ACK_DELAY_MS, now) ||
        hasElapsed(sentAt, IDLE_KEEPALIVE_INTERVAL_MS, now),
    )
  }

  deadPeers(now: number): string[] {
    return this.#peersWhere(
      ({ unackedMessageSentAt, unackedReplySentAt, receivedAt }) =>
        hasElapsed(unackedMessageSentAt, ACK_TIMEOUT_MS, now) ||
        hasElapsed(unackedReplySentAt, REPLY_ACK_TIMEOUT_MS, now) ||
        hasElapsed(receivedAt, IDLE_CONNECTION_TIMEOUT_MS, now),
    )
  }

  extendDeadlines(durationMs: number): void {
    if (durationMs === 0) return
    for (const times of this.#peers.values()) {
      times.receivedAt += durationMs
      if (times.unackedMessageSentAt !== null) times.unackedMessageSentAt += durationMs
      if (times.unackedReplySentAt !== null) times.unackedReplySentAt += durationMs
    }
  }

  #peersWhere(predicate: (times: PeerTimes) => boolean): string[] {
    const matchingPeers: string[] = []
    for (const [peer, times] of this.#peers) if (predicate(times)) matchingPeers.push(peer)
    return matchingPeers
  }
}

const hasElapsed = (since: number | null, durationMs: number, now: number): boolean =>
  since !== null && now - since >= durationMs
