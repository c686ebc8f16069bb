/**
 * Limits concurrent dials, as TCP's congestion control limits packets. Handshakes compete for the CPU, so on an
 * overloaded machine too many of them all time out together, and their work is lost.
 */
import { TARGET_CONNECTIONS } from '../connections/connection-limit.ts'
import type { StoredPeer } from './peer-store.ts'

const DIALS_MAX = 16
const FIRST_LIMIT = 4
/** A handshake that takes this long halves the limit, whether it succeeds or times out. */
const SLOW_HANDSHAKE_MS = 20_000
/** A handshake that succeeds within this time raises the limit by one. */
const QUICK_HANDSHAKE_MS = 15_000
/** A dial without a TCP connection gives up its slot after this time, because waiting for a dead peer costs no CPU. */
const CONNECTING_SLOT_MS = 1_000
/** A handshake gives up its slot after this time, so that a frozen peer does not block dials until it times out. */
const HANDSHAKE_SLOT_MS = 15_000
/** A successful handshake pauses optional dials for PAUSE_FACTOR times the duration by which it exceeded this one. */
const UNLOADED_HANDSHAKE_MS = 150
const PAUSE_FACTOR = 30
const PAUSE_MAX_MS = 60_000
/** How many connections a node opens proactively even during a pause. These are enough for gossip. */
const PAUSED_TARGET_CONNECTIONS = 4

interface Dial {
  readonly startedAt: number
  handshakeStartedAt: number | null
}

export class DialSlots {
  readonly #dials = new Map<StoredPeer, Dial>()
  /** The peers whose last handshake timed out. One is dialled at a time, without a slot, because they may be frozen. */
  readonly #timedOut = new WeakSet<StoredPeer>()
  #limit = FIRST_LIMIT
  #pausedUntil = 0
  #wasLastHandshakeLoaded = false

  get activeDials(): number {
    return this.#dials.size
  }

  isDialling(peer: string): boolean {
    return this.#dials.keys().some((target) => target.peer === peer)
  }

  /** Whether handshakes were slow recently, so that connections which nobody has asked for should wait. */
  isPaused(now: number): boolean {
    return now < this.#pausedUntil
  }

  /** Returns how many connections to aim for. After a pause, a single dial tests whether the load has ended. */
  targetConnections(connectedCount: number, now: number): number {
    if (this.isPaused(now)) return PAUSED_TARGET_CONNECTIONS
    if (!this.#wasLastHandshakeLoaded) return TARGET_CONNECTIONS
    return Math.min(Math.max(connectedCount + 1, PAUSED_TARGET_CONNECTIONS), TARGET_CONNECTIONS)
  }

  hasFreeSlot(now: number): boolean {
    const occupied = [...this.#dials].filter(
      ([target, dial]) => !this.#timedOut.has(target) && occupiesSlot(dial, now),
    )
    return this.#dials.size < DIALS_MAX && occupied.length < this.#limit
  }

  /** Starts a dial if a slot is free, and returns whether it did. */
  take(target: StoredPeer, now: number): boolean {
    if (!this.hasFreeSlot(now)) return false
    if (this.#timedOut.has(target) && this.#dials.keys().some((other) => this.#timedOut.has(other)))
      return false

    this.#dials.set(target, { startedAt: now, handshakeStartedAt: null })
    return true
  }

  recordHandshakeStart(target: StoredPeer, now: number): void {
    const dial = this.#dials.get(target)
    if (dial !== undefined) dial.handshakeStartedAt ??= now
  }

  release(target: StoredPeer, isConnected: boolean, now: number): void {
    const handshakeStartedAt = this.#dials.get(target)?.handshakeStartedAt ?? null
    this.#dials.delete(target)
    const hadTimedOut = this.#timedOut.delete(target)
    if (handshakeStartedAt === null) return

    const durationMs = now - handshakeStartedAt
    if (durationMs >= SLOW_HANDSHAKE_MS) {
      if (!isConnected) this.#timedOut.add(target)
      // A peer that times out again is probably frozen, which says nothing about this machine's load.
      if (!hadTimedOut) this.#limit = Math.max(Math.floor(this.#limit / 2), 1)
    }
    if (!isConnected) return

    if (durationMs < QUICK_HANDSHAKE_MS) this.#limit = Math.min(this.#limit + 1, DIALS_MAX)
    this.#wasLastHandshakeLoaded = durationMs > UNLOADED_HANDSHAKE_MS
    const pauseMs = Math.min(PAUSE_FACTOR * (durationMs - UNLOADED_HANDSHAKE_MS), PAUSE_MAX_MS)
    this.#pausedUntil = Math.max(this.#pausedUntil, now + pauseMs)
  }
}

const occupiesSlot = ({ startedAt, handshakeStartedAt }: Dial, now: number): boolean =>
  handshakeStartedAt === null
    ? now - startedAt < CONNECTING_SLOT_MS
    : now - handshakeStartedAt < HANDSHAKE_SLOT_MS
