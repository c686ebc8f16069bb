/** Implements token bucket rate limiters, the limits for peers, and the keys by which senders share a limit. */
import ipaddr from 'ipaddr.js'
import { setBounded } from '../../core/base/bounded-map.ts'

export class RateLimit {
  readonly #perSecond: number
  readonly #burst: number
  #tokens: number
  #refilledAt: number

  constructor(perSecond: number, burst: number, now: number) {
    this.#perSecond = perSecond
    this.#burst = burst
    this.#tokens = burst
    this.#refilledAt = now
  }

  /** Takes tokens if the bucket has enough, and returns whether it did. */
  take(amount: number, now: number): boolean {
    this.#refill(now)
    if (this.#tokens < amount) return false
    this.#tokens -= amount
    return true
  }

  /** Takes tokens even if the balance goes negative. Returns the milliseconds until the balance is back at zero. */
  spend(amount: number, now: number): number {
    this.#refill(now)
    this.#tokens -= amount
    return this.#tokens >= 0 ? 0 : Math.ceil((-this.#tokens / this.#perSecond) * 1_000)
  }

  isFull(now: number): boolean {
    this.#refill(now)
    return this.#tokens >= this.#burst
  }

  #refill(now: number): void {
    this.#tokens = Math.min(this.#burst, this.#tokens + ((now - this.#refilledAt) / 1_000) * this.#perSecond)
    this.#refilledAt = now
  }
}

/** The message rate limit per peer. Joining a rack of machines needs tens per second; a flood sends thousands. */
export const MESSAGES_PER_SECOND = 500
const MESSAGES_BURST = 1_000
/** The bandwidth limit per peer. The burst is large enough for the discovery records of a thousand nodes. */
const BYTES_PER_SECOND = 8 * 1024 * 1024
export const BYTES_BURST = 16 * 1024 * 1024

export interface PeerLimits {
  readonly messages: RateLimit
  readonly bytes: RateLimit
}

export const createPeerLimits = (now: number): PeerLimits => ({
  messages: new RateLimit(MESSAGES_PER_SECOND, MESSAGES_BURST, now),
  bytes: new RateLimit(BYTES_PER_SECOND, BYTES_BURST, now),
})

/** Returns the key that identifies one home or office for rate limiting: its IPv4 address or IPv6 /64. */
export function rateLimitKey(address: string): string {
  // Strip the IPv6 zone, because ipaddr.js throws on the hyphen in `fe80::1%br-lan`.
  const withoutZone = address.replace(/%.*/, '')
  if (!ipaddr.isValid(withoutZone)) return ''
  const ip = ipaddr.process(withoutZone)
  return ip.kind() === 'ipv6' ? ip.toByteArray().slice(0, 8).join() : ip.toString()
}

/** Widens an IPv6 key from {@link rateLimitKey} to its /48, which often belongs to one customer. IPv4 keys are kept. */
export const widenRateLimitKey = (key: string): string => key.split(',', 6).join()

const TRACKED_KEYS_MAX = 4_096

/** Keeps a separate token bucket for each sender. */
export class KeyedRateLimits {
  readonly #perSecond: number
  readonly #burst: number
  readonly #limitsByKey = new Map<string, RateLimit>()

  constructor(perSecond: number, burst: number) {
    this.#perSecond = perSecond
    this.#burst = burst
  }

  take(key: string, now: number): boolean {
    const limit = this.#limitsByKey.get(key) ?? new RateLimit(this.#perSecond, this.#burst, now)
    // Mark this sender's rate limiter as recently used. A full map evicts the least recently used entry, and evicting
    // an active sender would reset its limit.
    setBounded(this.#limitsByKey, key, limit, TRACKED_KEYS_MAX)
    return limit.take(1, now)
  }
}
