import ipaddr from 'ipaddr.js'

export class RateLimit {
  readonly #perSecond: number
  readonly #burst: number
  #level: number
  #at: number

  constructor(perSecond: number, burst: number, now: number) {
    this.#perSecond = perSecond
    this.#burst = burst
    this.#level = burst
    this.#at = now
  }

  take(amount: number, now: number): boolean {
    this.#fill(now)
    if (this.#level < amount) return false
    this.#level -= amount
    return true
  }

  /** May go into debt. @returns milliseconds until it is paid */
  spend(amount: number, now: number): number {
    this.#fill(now)
    this.#level -= amount
    return this.#level >= 0 ? 0 : Math.ceil((-this.#level / this.#perSecond) * 1_000)
  }

  isFull(now: number): boolean {
    this.#fill(now)
    return this.#level >= this.#burst
  }

  #fill(now: number): void {
    this.#level = Math.min(this.#burst, this.#level + ((now - this.#at) / 1_000) * this.#perSecond)
    this.#at = now
  }
}

/** A joining rack needs tens, a flood sends thousands. */
export const MESSAGES_PER_SECOND = 500
const MESSAGES_BURST = 1_000
/** The burst holds a thousand nodes' records; then the peer is slowed down. */
const BYTES_PER_SECOND = 8 * 1024 * 1024
export const BYTES_BURST = 16 * 1024 * 1024

export interface PeerLimits {
  readonly messages: RateLimit
  readonly bytes: RateLimit
}

export const limitsOfPeer = (now: number): PeerLimits => ({
  messages: new RateLimit(MESSAGES_PER_SECOND, MESSAGES_BURST, now),
  bytes: new RateLimit(BYTES_PER_SECOND, BYTES_BURST, now),
})

/** Whom an address stands for, one home or office: its IPv4 address or its IPv6 /64. */
export function rateLimitKey(address: string): string {
  // `fe80::1%br-lan` names the interface, and ipaddr.js throws at the hyphen.
  const plain = address.replace(/%.*/, '')
  if (!ipaddr.isValid(plain)) return ''
  const ip = ipaddr.process(plain)
  return ip.kind() === 'ipv6' ? ip.toByteArray().slice(0, 8).join() : ip.toString()
}

const KEYS_MAX = 4_096

export class KeyedRateLimits {
  readonly #perSecond: number
  readonly #burst: number
  readonly #all = new Map<string, RateLimit>()

  constructor(perSecond: number, burst: number) {
    this.#perSecond = perSecond
    this.#burst = burst
  }

  take(asker: string, now: number): boolean {
    if (this.#all.size >= KEYS_MAX) {
      for (const [other, budget] of this.#all) if (budget.isFull(now)) this.#all.delete(other)
    }
    const budget = this.#all.get(asker) ?? new RateLimit(this.#perSecond, this.#burst, now)
    if (this.#all.size < KEYS_MAX) this.#all.set(asker, budget)
    return budget.take(1, now)
  }
}
