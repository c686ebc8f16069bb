/** Decides when to switch to another relay. Switching interrupts traffic, so the new relay must be clearly better. */

/** To prevent flapping, muster switches relays only if the round-trip time drops to this fraction of its old value. */
const SHORTER_SHARE = 2 / 3
/** A new relay must also shorten the round-trip time by this many milliseconds. */
const SHORTER_MS = 10
const STEADY_MS = 60_000
/** How long to avoid a relay through which UDP did not work. */
const AVOIDED_MS = 12 * 60 * 60_000
/** How many times to switch relays because UDP forwarding failed. After that, a local firewall is the likely cause. */
const UDP_SWITCHES_MAX = 2

export interface RelayRoute {
  readonly relay: string
  readonly ms: number
}

export class RelayComparison {
  #since: number | null = null
  /** Maps each avoided relay to the time at which it may be used again. */
  readonly #avoided = new Map<string, number>()

  next(
    { relay, ms }: { readonly relay: string; readonly ms: number | null },
    others: readonly RelayRoute[],
    isOverTcp: boolean,
    now: number,
  ): string | null {
    for (const [other, until] of this.#avoided) if (until <= now) this.#avoided.delete(other)
    const mayLeave = isOverTcp && this.#avoided.size < UDP_SWITCHES_MAX

    const isBetter = (route: RelayRoute): boolean =>
      mayLeave || (ms !== null && route.ms < ms * SHORTER_SHARE && route.ms <= ms - SHORTER_MS)

    const [best] = others
      .filter((route) => route.relay !== relay && !this.#avoided.has(route.relay) && isBetter(route))
      .toSorted((a, b) => a.ms - b.ms)
    this.#since = best === undefined ? null : (this.#since ?? now)
    if (best === undefined || this.#since === null || now - this.#since < STEADY_MS) return null
    this.#since = null
    if (isOverTcp) this.#avoided.set(relay, now + AVOIDED_MS)
    return best.relay
  }
}
