/** Chooses the peers to ask to relay a connection. */
import type { Connection } from '@libp2p/interface'
import { shuffled } from '../../../base/shuffled.ts'
import type { Connections } from '../connections/connections.ts'

const RELAYS_ASKED = 4
const NEAREST_ASKED = 2
/** Round-trip times are compared in buckets of this size, so that similarly close relays share the load. */
const BUCKET_MS = 10

export interface RelayNeighbours {
  readonly connections: Pick<Connections, 'to' | 'has' | 'direct' | 'peers'>
  readonly isBlocked: (peer: string) => boolean
  readonly roundTripOf: (connection: Connection) => number | null
}

export function relayCandidates(
  peer: string,
  { connections, isBlocked, roundTripOf }: RelayNeighbours,
): readonly Connection[] {
  const others = connections.peers().filter((other) => other !== peer && !isBlocked(other))
  const direct = others.flatMap((other) => connections.direct(other) ?? [])
  return rankRelays(
    shuffled(direct).map((connection) => ({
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
  const latencyBucket = ({ ms }: R): number => (ms === null ? Number.MAX_VALUE : Math.floor(ms / BUCKET_MS))
  const ranked = relays.toSorted(
    (a, b) => Number(b.isDialled) - Number(a.isDialled) || latencyBucket(a) - latencyBucket(b),
  )
  const nearest = ranked.slice(0, NEAREST_ASKED)
  const others = relays.filter((relay) => !nearest.includes(relay))
  const dialled = others.toSorted((a, b) => Number(b.isDialled) - Number(a.isDialled))
  return [...nearest, ...dialled].slice(0, RELAYS_ASKED)
}
