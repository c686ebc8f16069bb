/** Asks a candidate relay for its round-trip time to a peer, so that routes can be compared end to end. */
import type { Connection } from '@libp2p/interface'
import { peerIdFromString } from '@libp2p/peer-id'
import { respond, sendRequest, streamLimits, viaConnection } from '../../rpc/exchange.ts'
import type { Connections } from '../connections/connections.ts'
import type { Swarm } from '../swarm.ts'
import { relayRequest } from './relay-requests.ts'

const LATENCY_REQUEST = relayRequest('/muster/leg/1')

interface RelayLatencyOptions {
  readonly node: Swarm
  readonly connections: Pick<Connections, 'directConnectionTo'>
  readonly roundTripOf: (connection: Connection) => number | null
}

export async function startRelayLatency({
  node,
  connections,
  roundTripOf,
}: RelayLatencyOptions): Promise<(peer: string, relayConnection: Connection) => Promise<number | null>> {
  const answerLatency = (peerId: string): string => {
    const connection = connections.directConnectionTo(peerIdFromString(peerId).toString())
    return String(connection && roundTripOf(connection))
  }

  await node.handle(
    LATENCY_REQUEST.protocol,
    (stream) => respond(stream, LATENCY_REQUEST, answerLatency),
    streamLimits(LATENCY_REQUEST),
  )

  return async (peer, relayConnection) => {
    const response = await sendRequest(viaConnection(relayConnection), LATENCY_REQUEST, peer).catch(() => '')
    const rttMs = Number.parseInt(response, 10)
    return rttMs > 0 ? rttMs : null
  }
}
