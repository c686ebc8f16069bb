/**
 * Finds dead connections: a pulled cable closes nothing, and TCP gives up after a quarter of an hour.
 *
 * So every message is answered, by any other or an empty frame, and so is the answer, later: an agent sends heartbeats,
 * its leader answers, and the next beat shows that this arrived.
 */

/** Most are answered by other messages, such as a beat every two seconds. */
export const ANSWER_MS = 2_200
/** Leaves room for load. */
export const DEAD_MS = 5_000
/** An agent's next beat comes within four seconds. */
export const LATER_ANSWER_MS = 8_000
export const LATER_DEAD_MS = 12_000
/** 3 bytes/s per connection, and NATs keep their mappings. */
export const IDLE_MS = 60_000
/** Two of them are missing. */
export const IDLE_DEAD_MS = 150_000

const LATE_MS = 50
/** Per second, so that a busy machine still notices a dead peer: after 20 s. */
const EXCUSED_MAX_MS = 750

/** This process stood still, and its peers may share the busy machine, so some of the time is no silence. */
export const excusedMs = (lateMs: number): number =>
  lateMs < LATE_MS ? 0 : lateMs + Math.min(4 * lateMs, EXCUSED_MAX_MS)

interface PeerTimes {
  sentAt: number
  heardAt: number
  /** Sent since the peer was last heard. */
  askedAt: number | null
  answeredAt: number | null
  /** Received since this node last sent anything. */
  wasAskedAt: number | null
  wasAnsweredAt: number | null
}

export class Liveness {
  readonly #peers = new Map<string, PeerTimes>()

  begin(peer: string, now: number): void {
    this.#peers.set(peer, {
      sentAt: now,
      heardAt: now,
      askedAt: null,
      answeredAt: null,
      wasAskedAt: null,
      wasAnsweredAt: null,
    })
  }

  end(peer: string): void {
    this.#peers.delete(peer)
  }

  sent(peer: string, isEmpty: boolean, now: number): void {
    const hearing = this.#peers.get(peer)
    if (hearing === undefined) return
    const isAnswer = hearing.wasAskedAt !== null
    hearing.sentAt = now
    hearing.wasAskedAt = null
    hearing.wasAnsweredAt = null
    if (isEmpty) return
    if (isAnswer) hearing.answeredAt ??= now
    else hearing.askedAt ??= now
  }

  heard(peer: string, isEmpty: boolean, now: number): void {
    const hearing = this.#peers.get(peer)
    if (hearing === undefined) return
    const isAnswer = hearing.askedAt !== null
    hearing.heardAt = now
    hearing.askedAt = null
    hearing.answeredAt = null
    if (isEmpty) return
    if (isAnswer) hearing.wasAnsweredAt ??= now
    else hearing.wasAskedAt ??= now
  }

  owed(now: number): string[] {
    return this.#filter(
      ({ wasAskedAt, wasAnsweredAt, sentAt }) =>
        isPast(wasAskedAt, ANSWER_MS, now) ||
        isPast(wasAnsweredAt, LATER_ANSWER_MS, now) ||
        isPast(sentAt, IDLE_MS, now),
    )
  }

  dead(now: number): string[] {
    return this.#filter(
      ({ askedAt, answeredAt, heardAt }) =>
        isPast(askedAt, DEAD_MS, now) ||
        isPast(answeredAt, LATER_DEAD_MS, now) ||
        isPast(heardAt, IDLE_DEAD_MS, now),
    )
  }

  excuse(ms: number): void {
    if (ms === 0) return
    for (const hearing of this.#peers.values()) {
      hearing.heardAt += ms
      if (hearing.askedAt !== null) hearing.askedAt += ms
      if (hearing.answeredAt !== null) hearing.answeredAt += ms
    }
  }

  #filter(test: (hearing: PeerTimes) => boolean): string[] {
    const found: string[] = []
    for (const [peer, hearing] of this.#peers) if (test(hearing)) found.push(peer)
    return found
  }
}

const isPast = (since: number | null, ms: number, now: number): boolean => since !== null && now - since >= ms
