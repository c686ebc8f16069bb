/** Reports to the daemon which peers are connected, and whether directly or through a relay. */
import type { Connection } from '@libp2p/interface'
import { nodeId } from '../../../../core/base/ids.ts'
import { RENDEZVOUS } from '../../../../core/plan/specs.ts'
import { ipOf, isOnLocalNetwork, withoutPeerId } from '../addresses/addresses.ts'
import type { RoundTrips } from '../latency/round-trips.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import { relayOf } from '../relay/relayed-connection.ts'
import type { Network } from '../types.ts'
import type { Connections } from './connections.ts'

export function trackConnectedPeers(
  connections: Connections,
  roundTrips: RoundTrips<Connection>,
  callbacks: Pick<NetworkCallbacks, 'onConnected' | 'onDisconnected'>,
): Pick<Network, 'connected' | 'inboundPeers' | 'routeTo' | 'dialledAt'> {
  const inboundPeers = new Set<string>()
  connections.watch({
    opened: (peer, { direct, direction, remoteAddr }) => {
      // The source address of an inbound connection from another subnet may belong to a NAT router, not the peer.
      const isPeerAddress = direct && (direction === 'outbound' || isOnLocalNetwork(ipOf(remoteAddr) ?? ''))
      if (direct && !isPeerAddress) inboundPeers.add(peer)
      callbacks.onConnected(nodeId(peer), isPeerAddress ? [withoutPeerId(remoteAddr).toString()] : [])
    },
    closed: (peer) => {
      inboundPeers.delete(peer)
      callbacks.onDisconnected(nodeId(peer))
    },
  })

  return {
    connected: () => connections.peers().map(nodeId),
    inboundPeers: () => [...inboundPeers].map(nodeId),
    routeTo: (peer) => {
      const connection = connections.connectionTo(peer)
      if (connection === null) return null
      const relay = relayOf(connection.remoteAddr)
      const rttMs = roundTrips.cachedRttMs(connection, performance.now())
      return { via: relay === null || relay === RENDEZVOUS ? relay : nodeId(relay), rttMs }
    },
    dialledAt: (peer) => {
      const connection = connections.directConnectionTo(peer)
      return connection?.direction === 'outbound' ? connection.remoteAddr : null
    },
  }
}
