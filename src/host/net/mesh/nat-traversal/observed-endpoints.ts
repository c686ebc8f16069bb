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
export const OBSERVATION_TTL_MS = 2 * 60 * 60_000
const OBSERVERS_MAX = 512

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

interface AddressReport {
  readonly address: string
  readonly reportedAt: number
  readonly previousAddress: string | null
}

class LatestByObserver {
  readonly #reports = new Map<string, AddressReport>()

  /**
   * Records the address at which a peer sees this machine. If the address is null, the peer's previous report is
   * kept, because the peer may only have switched to a path on which it cannot see our public endpoint.
   */
  add(peer: string, address: string | null, now: number): void {
    if (address === null) return
    const previous = this.#reports.get(peer) ?? null
    const former =
      previous === null || previous.address === address
        ? (previous?.previousAddress ?? null)
        : previous.address
    this.#reports.delete(peer)

    // Peers report our public `ip:port`. When it changes, drop the reports of the old value (`former`) once a second
    // peer confirms the change, because one peer could lie. A single old report is dropped without confirmation,
    // because its sender may be offline for hours.
    const isConfirmed =
      former !== null && [...this.#reports.values()].some((report) => report.previousAddress === former)
    const outdatedReports = [...this.#reports].filter(
      ([, report]) => report.address === former && report.reportedAt < now,
    )
    if (isConfirmed || outdatedReports.length === 1) {
      for (const [observer] of outdatedReports) this.#reports.delete(observer)
    }

    setBounded(this.#reports, peer, { address, reportedAt: now, previousAddress: former }, OBSERVERS_MAX)
  }

  all(now: number): string[] {
    for (const [peer, { reportedAt }] of this.#reports) {
      if (now - reportedAt > OBSERVATION_TTL_MS) this.#reports.delete(peer)
    }
    return [...this.#reports.values()].map(({ address }) => address)
  }
}

/** Computes the public endpoints. `seenIp` is this machine's IP address as seen from outside the cluster. */
export function derivePublicEndpoints(
  observations: readonly ObservedEndpoint[],
  localEndpoints: ReadonlySet<string>,
  meshPort: number,
  seenIp: string | null = null,
): PublicEndpoints {
  const reportedEndpoints = observations.flatMap(({ endpoint }) =>
    endpoint === null || localEndpoints.has(endpoint) ? [] : [endpoint],
  )
  const countByEndpoint = countOccurrences(reportedEndpoints)
  const countByIp = countOccurrences(reportedEndpoints.map(ipFromEndpoint))

  // Peers report the public `ip:port` at which they see this machine. For each IP, accept only a port that a majority
  // of the reports name, so that a single wrong report has no effect.
  const majorityEndpoints = reportedEndpoints.filter(
    (endpoint) => 2 * (countByEndpoint.get(endpoint) ?? 0) > (countByIp.get(ipFromEndpoint(endpoint)) ?? 0),
  )

  // If a peer could dial our libp2p TCP port at a public IP, our router has port forwarding. Assume that it forwards
  // the WireGuard UDP port too, and list that port on the same IP as an endpoint.
  const forwardedEndpoints = observations.flatMap(({ dialled }) =>
    dialled === null ? [] : [formatEndpoint(dialled, meshPort)],
  )

  // If only the public IP address is known, guess the port: most NATs preserve the source port.
  const guessedEndpoints =
    seenIp === null || countByIp.has(ipFromEndpoint(formatEndpoint(seenIp, 0)))
      ? []
      : [formatEndpoint(seenIp, meshPort)]

  const endpoints = new Set([...forwardedEndpoints, ...majorityEndpoints, ...guessedEndpoints])
  return {
    endpoints: [...endpoints]
      .filter((endpoint) => !localEndpoints.has(endpoint))
      .sort()
      .slice(0, ENDPOINTS_MAX),
    nat: classifyNat(majorityEndpoints.length, reportedEndpoints.length),
  }
}

/** A NAT counts as symmetric if at most half of the reports name the majority port of their IP address. */
function classifyNat(majorityCount: number, reportCount: number): NatType | null {
  if (reportCount > 0 && 2 * majorityCount <= reportCount) return 'symmetric'
  return reportCount > 1 ? 'steady' : null
}

export const formatEndpoint = (ip: string, port: number): string => `${isIPv6(ip) ? `[${ip}]` : ip}:${port}`

const ipFromEndpoint = (endpoint: string): string => endpoint.slice(0, endpoint.lastIndexOf(':'))

function countOccurrences(texts: readonly string[]): ReadonlyMap<string, number> {
  const counts = new Map<string, number>()
  for (const text of texts) counts.set(text, (counts.get(text) ?? 0) + 1)
  return counts
}
