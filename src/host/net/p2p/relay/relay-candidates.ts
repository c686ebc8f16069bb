/** Chooses the peers to ask to relay a connection. */
import type { Connection } from '@libp2p/interface'
import { shuffled } from '../../../base/shuffled.ts'
import type { Connections } from '../connections/connections.ts'

const CANDIDATES_MAX = 4
const NEAREST_CANDIDATES = 2
/** Round-trip times are compared in buckets of this size, so that similarly close relays share the load. */
const LATENCY_BUCKET_MS = 10

export interface RelayNeighbours {
  readonly connections: Pick<Connections, 'connectionTo' | 'has' | 'directConnectionTo' | 'peers'>
  readonly isBlocked: (peer: string) => boolean
  readonly roundTripOf: (connection: Connection) => number | null
}

export function relayCandidates(
  peer: string,
  { connections, isBlocked, roundTripOf }: RelayNeighbours,
): readonly Connection[] {
  const otherPeers = connections.peers().filter((other) => other !== peer && !isBlocked(other))
  const directConnections = otherPeers.flatMap((other) => connections.directConnectionTo(other) ?? [])
  return rankRelays(
    shuffled(directConnections).map((connection) => ({
      connection,
      isDialled: connection.direction === 'outbound',
      ms: roundTripOf(connection),
    })),
  ).map(({ connection }) => connection)
}

/**
 * Picks the nearest relays, plus others in case the nearest cannot reach the peer. Relays that this machine dialled are
 * preferred, because the peer can probably dial them too.
 */
export function rankRelays<R extends { readonly isDialled: boolean; readonly ms: number | null }>(
  relays: readonly R[],
): R[] {
  // A relay whose round-trip time is unknown sorts after the measured ones.
  const latencyBucket = ({ ms }: R): number =>
    ms === null ? Number.MAX_VALUE : Math.floor(ms / LATENCY_BUCKET_MS)

  const ranked = relays.toSorted(
    (a, b) => Number(b.isDialled) - Number(a.isDialled) || latencyBucket(a) - latencyBucket(b),
  )

  const nearest = ranked.slice(0, NEAREST_CANDIDATES)
  const otherRelays = relays.filter((relay) => !nearest.includes(relay))
  const dialledFirst = otherRelays.toSorted((a, b) => Number(b.isDialled) - Number(a.isDialled))
  return [...nearest, ...dialledFirst].slice(0, CANDIDATES_MAX)
}
