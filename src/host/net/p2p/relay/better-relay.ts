/** Decides when to switch to a better relay. Nothing passes meanwhile, so it must be clearly better. Pure. */

/** The whole route must be shorter by both, or it would soon switch back. */
const SHORTER_SHARE = 2 / 3
const SHORTER_MS = 10
const STEADY_MS = 60_000
/** A relay that did not help. */
const AVOIDED_MS = 12 * 60 * 60_000
/** After so many, one end's own firewall is likelier to block UDP. */
const LEFT_FOR_UDP = 2

export interface RelayRoute {
  readonly relay: string
  readonly ms: number
}

export class RelayComparison {
  #since: number | null = null
  /** By relay: until when. */
  readonly #avoided = new Map<string, number>()

  next(
    { relay, ms }: { readonly relay: string; readonly ms: number | null },
    others: readonly RelayRoute[],
    isOverTcp: boolean,
    now: number,
  ): string | null {
    for (const [other, until] of this.#avoided) if (until <= now) this.#avoided.delete(other)
    const mayLeave = isOverTcp && this.#avoided.size < LEFT_FOR_UDP
    const isBetter = (way: RelayRoute): boolean =>
      mayLeave || (ms !== null && way.ms < ms * SHORTER_SHARE && way.ms <= ms - SHORTER_MS)
    const [best] = others
      .filter((way) => way.relay !== relay && !this.#avoided.has(way.relay) && isBetter(way))
      .toSorted((a, b) => a.ms - b.ms)
    this.#since = best === undefined ? null : (this.#since ?? now)
    if (best === undefined || this.#since === null || now - this.#since < STEADY_MS) return null
    this.#since = null
    if (isOverTcp) this.#avoided.set(relay, now + AVOIDED_MS)
    return best.relay
  }
}
