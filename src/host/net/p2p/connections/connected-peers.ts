/** Tells the daemon who is connected, and by which route. */
import type { Connection } from '@libp2p/interface'
import { nodeId } from '../../../../core/base/ids.ts'
import { RENDEZVOUS } from '../../../../core/plan/orders.ts'
import { ipOf, isOnLocalNetwork, withoutPeerId } from '../addresses/addresses.ts'
import type { RoundTrips } from '../latency/round-trips.ts'
import type { Network } from '../network.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import { relayOf } from '../relay/relayed-connection.ts'
import type { Connections } from './connections.ts'

export function trackConnectedPeers(
  connections: Connections,
  roundTrips: RoundTrips<Connection>,
  ports: Pick<NetworkCallbacks, 'onConnected' | 'onDisconnected'>,
): Pick<Network, 'connected' | 'inboundPeers' | 'routeTo' | 'dialledAt'> {
  const callers = new Set<string>()
  connections.watch({
    opened: (peer, { direct, direction, remoteAddr }) => {
      // From another network, it may be a router's.
      const isThere = direct && (direction === 'outbound' || isOnLocalNetwork(ipOf(remoteAddr) ?? ''))
      if (direct && !isThere) callers.add(peer)
      ports.onConnected(nodeId(peer), isThere ? [withoutPeerId(remoteAddr).toString()] : [])
    },
    closed: (peer) => {
      callers.delete(peer)
      ports.onDisconnected(nodeId(peer))
    },
  })
  return {
    connected: () => connections.peers().map(nodeId),
    inboundPeers: () => [...callers].map(nodeId),
    routeTo: (peer) => {
      const connection = connections.to(peer)
      if (connection === null) return null
      const through = relayOf(connection.remoteAddr)
      const rttMs = roundTrips.of(connection, performance.now())
      return { via: through === null || through === RENDEZVOUS ? through : nodeId(through), rttMs }
    },
    dialledAt: (peer) => {
      const connection = connections.direct(peer)
      return connection?.direction === 'outbound' ? connection.remoteAddr : null
    },
  }
}
