/** Derives this machine's public endpoints and NAT type from where peers see its WireGuard. Pure. */
import { isIPv6 } from 'node:net'

/** By one member or rendezvous. */
export interface ObservedEndpoint {
  /** Where packets come from; null if none do. */
  readonly endpoint: string | null
  /** Where that member could dial this machine. */
  readonly dialled: string | null
}

/** steady: the same port for every peer. symmetric: another one for each. */
export type NatType = 'steady' | 'symmetric'

export interface PublicEndpoints {
  /** Beside the machine's own. */
  readonly endpoints: readonly string[]
  /** Null without a router, or with too few observers. */
  readonly nat: NatType | null
}

export const NO_PUBLIC_ENDPOINTS: PublicEndpoints = { endpoints: [], nat: null }
const ENDPOINTS_MAX = 4
/** Of hundreds of peers, a few are asked each minute. */
export const KEPT_MS = 2 * 60 * 60_000
const KEPT_MAX = 512

/** The latest from each peer: the few asked at a time may all be on one LAN. */
export class ObservedEndpoints {
  readonly #endpoints = new LatestByObserver()
  readonly #dialled = new LatestByObserver()

  add(witness: string, { endpoint, dialled }: ObservedEndpoint, now: number): void {
    this.#endpoints.add(witness, endpoint, now)
    this.#dialled.add(witness, dialled, now)
  }

  all(now: number): ObservedEndpoint[] {
    return [
      ...this.#endpoints.all(now).map((endpoint) => ({ endpoint, dialled: null })),
      ...this.#dialled.all(now).map((dialled) => ({ endpoint: null, dialled })),
    ]
  }
}

interface SeenAddress {
  readonly place: string
  readonly at: number
  readonly former: string | null
}

class LatestByObserver {
  readonly #seen = new Map<string, SeenAddress>()

  /** Seeing nothing retracts nothing: the packets may take another path. */
  add(peer: string, place: string | null, now: number): void {
    if (place === null) return
    const before = this.#seen.get(peer) ?? null
    const former = before === null || before.place === place ? (before?.former ?? null) : before.place
    this.#seen.delete(peer)
    // Who saw the former one is outdated once two peers report a change, as one may lie. Of only two, one is
    // enough: the other may be off, and would be believed for hours.
    const isTold = former !== null && [...this.#seen.values()].some((seen) => seen.former === former)
    const past = [...this.#seen].filter(([, seen]) => seen.place === former && seen.at < now)
    if (isTold || past.length === 1) for (const [other] of past) this.#seen.delete(other)
    this.#seen.set(peer, { place, at: now, former })
    const [oldest] = this.#seen.keys()
    if (this.#seen.size > KEPT_MAX && oldest !== undefined) this.#seen.delete(oldest)
  }

  all(now: number): string[] {
    for (const [peer, { at }] of this.#seen) if (now - at > KEPT_MS) this.#seen.delete(peer)
    return [...this.#seen.values()].map(({ place }) => place)
  }
}

/** @param seenIp where somebody outside the network sees this machine */
export function publicEndpoints(
  sightings: readonly ObservedEndpoint[],
  own: ReadonlySet<string>,
  meshPort: number,
  seenIp: string | null = null,
): PublicEndpoints {
  const seen = sightings.flatMap(({ endpoint }) => (endpoint === null || own.has(endpoint) ? [] : [endpoint]))
  const [byEndpoint, byIp] = [counted(seen), counted(seen.map(ipIn))]
  // One liar, or one by another way, changes nothing.
  const steady = seen.filter((each) => 2 * (byEndpoint.get(each) ?? 0) > (byIp.get(ipIn(each)) ?? 0))
  // Whoever forwards TCP's port likely forwards UDP's.
  const opened = sightings.flatMap(({ dialled }) => (dialled === null ? [] : [endpointAt(dialled, meshPort)]))
  // Most routers keep the source port.
  const guessed =
    seenIp === null || byIp.has(ipIn(endpointAt(seenIp, 0))) ? [] : [endpointAt(seenIp, meshPort)]
  const endpoints = new Set([...opened, ...steady, ...guessed])
  return {
    endpoints: [...endpoints]
      .filter((endpoint) => !own.has(endpoint))
      .sort()
      .slice(0, ENDPOINTS_MAX),
    nat:
      2 * steady.length <= seen.length && seen.length > 0 ? 'symmetric' : seen.length > 1 ? 'steady' : null,
  }
}

export const endpointAt = (ip: string, port: number): string => `${isIPv6(ip) ? `[${ip}]` : ip}:${port}`

const ipIn = (endpoint: string): string => endpoint.slice(0, endpoint.lastIndexOf(':'))

function counted(texts: readonly string[]): ReadonlyMap<string, number> {
  const counts = new Map<string, number>()
  for (const text of texts) counts.set(text, (counts.get(text) ?? 0) + 1)
  return counts
}
