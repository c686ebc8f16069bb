/** Decides when to switch to another relay. Switching interrupts traffic, so the new relay must be clearly better. */

/** To prevent flapping, muster switches relays only if the round-trip time drops to this fraction of its old value. */
const RTT_RATIO_MAX = 2 / 3
/** A new relay must also shorten the round-trip time by this many milliseconds. */
const RTT_GAIN_MIN_MS = 10
const SWITCH_AFTER_MS = 60_000
/** How long to avoid a relay through which UDP did not work. */
const AVOID_DURATION_MS = 12 * 60 * 60_000
/** How many times to switch relays because UDP forwarding failed. After that, a local firewall is the likely cause. */
const UDP_SWITCHES_MAX = 2

export interface RelayRoute {
  readonly relay: string
  readonly rttMs: number
}

export class RelayComparison {
  #betterSince: number | null = null
  /** Maps each avoided relay to the time at which it may be used again. */
  readonly #avoidedUntil = new Map<string, number>()

  /** Returns the relay to switch to, or null to keep the current one. */
  chooseReplacement(
    { relay, ms: currentRttMs }: { readonly relay: string; readonly ms: number | null },
    routes: readonly RelayRoute[],
    isOverTcp: boolean,
    now: number,
  ): string | null {
    for (const [avoidedRelay, until] of this.#avoidedUntil) {
      if (until <= now) this.#avoidedUntil.delete(avoidedRelay)
    }
    const isUdpFailing = isOverTcp && this.#avoidedUntil.size < UDP_SWITCHES_MAX

    const isBetter = (route: RelayRoute): boolean =>
      isUdpFailing ||
      (currentRttMs !== null &&
        route.rttMs < currentRttMs * RTT_RATIO_MAX &&
        route.rttMs <= currentRttMs - RTT_GAIN_MIN_MS)

    const [bestRoute] = routes
      .filter((route) => route.relay !== relay && !this.#avoidedUntil.has(route.relay) && isBetter(route))
      .toSorted((a, b) => a.rttMs - b.rttMs)
    this.#betterSince = bestRoute === undefined ? null : (this.#betterSince ?? now)
    if (bestRoute === undefined || this.#betterSince === null || now - this.#betterSince < SWITCH_AFTER_MS) {
      return null
    }

    this.#betterSince = null
    if (isOverTcp) this.#avoidedUntil.set(relay, now + AVOID_DURATION_MS)
    return bestRoute.relay
  }
}
