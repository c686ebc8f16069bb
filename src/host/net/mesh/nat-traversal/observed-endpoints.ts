/** Derives this machine's public endpoints and NAT type from the source addresses that peers observe. */
import { isIPv6 } from 'node:net'
import { setBounded } from '../../../../core/base/bounded-map.ts'

/** This machine's address as observed by one member or rendezvous server. */
export interface ObservedEndpoint {
  /** The `ip:port` from which the other machine receives our WireGuard packets, or null if it has received none. */
  readonly endpoint: string | null
  /** The destination IP that a peer used when it opened a connection to this machine, or null if it opened none. */
  readonly dialled: string | null
}

/** A `steady` NAT uses the same public port for every peer. A `symmetric` NAT uses a different port for each. */
export type NatType = 'steady' | 'symmetric'

export interface PublicEndpoints {
  /**
   * The `ip:port` pairs at which this machine's WireGuard port appears outside its NAT. Local addresses are excluded.
   */
  readonly endpoints: readonly string[]
  /** The NAT type, or null if there is no NAT or there are too few observations. */
  readonly nat: NatType | null
}

export const NO_PUBLIC_ENDPOINTS: PublicEndpoints = { endpoints: [], nat: null }
const ENDPOINTS_MAX = 4
/**
 * How long a peer's report of this machine's public endpoint stays valid. The time is long, because each peer of a
 * large cluster is asked only rarely.
 */
export const KEPT_MS = 2 * 60 * 60_000
const KEPT_MAX = 512

/**
 * Stores the endpoint at which each peer last saw this machine. Reports are kept across query rounds, because the few
 * peers asked in one round may all be on this machine's LAN and not see its public endpoint.
 */
export class ObservedEndpoints {
  readonly #endpoints = new LatestByObserver()
  readonly #dialled = new LatestByObserver()

  add(observer: string, { endpoint, dialled }: ObservedEndpoint, now: number): void {
    this.#endpoints.add(observer, endpoint, now)
    this.#dialled.add(observer, dialled, now)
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

  /**
   * Records the endpoint (`place`) at which a peer sees this machine. If `place` is null, the peer's previous report is
   * kept, because the peer may only have switched to a path on which it cannot see our public endpoint.
   */
  add(peer: string, place: string | null, now: number): void {
    if (place === null) return
    const before = this.#seen.get(peer) ?? null
    const former = before === null || before.place === place ? (before?.former ?? null) : before.place
    this.#seen.delete(peer)
    // Peers report our public `ip:port`. When it changes, drop the reports of the old value (`former`) once a second
    // peer confirms the change, because one peer could lie. A single old report is dropped without confirmation,
    // because its sender may be offline for hours.
    const isConfirmed = former !== null && [...this.#seen.values()].some((seen) => seen.former === former)
    const past = [...this.#seen].filter(([, seen]) => seen.place === former && seen.at < now)
    if (isConfirmed || past.length === 1) for (const [other] of past) this.#seen.delete(other)
    setBounded(this.#seen, peer, { place, at: now, former }, KEPT_MAX)
  }

  all(now: number): string[] {
    for (const [peer, { at }] of this.#seen) if (now - at > KEPT_MS) this.#seen.delete(peer)
    return [...this.#seen.values()].map(({ place }) => place)
  }
}

/** Computes the public endpoints. `seenIp` is this machine's IP address as seen from outside the cluster. */
export function publicEndpoints(
  observations: readonly ObservedEndpoint[],
  own: ReadonlySet<string>,
  meshPort: number,
  seenIp: string | null = null,
): PublicEndpoints {
  const seen = observations.flatMap(({ endpoint }) =>
    endpoint === null || own.has(endpoint) ? [] : [endpoint],
  )
  const byEndpoint = counted(seen)
  const byIp = counted(seen.map(ipIn))
  // Peers report the public `ip:port` at which they see this machine. For each IP, accept only a port that a majority
  // of the reports name, so that a single wrong report has no effect.
  const steady = seen.filter((each) => 2 * (byEndpoint.get(each) ?? 0) > (byIp.get(ipIn(each)) ?? 0))
  // If a peer could dial our libp2p TCP port at a public IP, our router has port forwarding. Assume that it forwards
  // the WireGuard UDP port too, and list that port on the same IP as an endpoint.
  const opened = observations.flatMap(({ dialled }) =>
    dialled === null ? [] : [endpointAt(dialled, meshPort)],
  )
  // If only the public IP address is known, guess the port: most NATs preserve the source port.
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
