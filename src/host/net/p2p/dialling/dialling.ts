/** Collects peers' addresses from all sources, and keeps this machine connected. */
import type { Multiaddr } from '@multiformats/multiaddr'
import { nodeId } from '../../../../core/base/ids.ts'
import { dialableAddresses, readMultiaddr, withoutPeerId } from '../addresses/addresses.ts'
import type { Connections } from '../connections/connections.ts'
import { startCloneDetector } from '../discovery/clone-detector.ts'
import type { Swarm } from '../swarm.ts'
import type { Network, NetworkOptions } from '../types.ts'
import type { DialSlots } from './dial-slots.ts'
import { type KnownPeer, PeerStore } from './peer-store.ts'
import { type Redial, startRedial } from './redial.ts'

const UNVERIFIED_DIAL_TIMEOUT_MS = 10_000

export interface Dialling
  extends Pick<Network, 'dial' | 'dialUnverified' | 'knownPeers'>,
    Pick<Redial, 'requestConnection' | 'postpone' | 'failingAddresses' | 'stop'> {
  readonly peerStore: PeerStore
  recordAnnouncement(peer: string, addresses: readonly string[]): void
  begin(
    configured: readonly { readonly text: string; readonly address: Multiaddr }[],
    remembered: readonly KnownPeer[],
  ): void
}

export function startDialling(
  swarm: Swarm,
  connections: Connections,
  slots: DialSlots,
  options: Pick<NetworkOptions, 'isClusterInternal' | 'count' | 'bootstrapPeers'>,
): Dialling {
  const self = swarm.peerId.toString()
  const peerStore = new PeerStore(self, connections.has, options.isClusterInternal)
  const redial = startRedial(swarm, connections, peerStore, {
    slots,
    count: options.count,
    isUnknown: (peer) => options.bootstrapPeers?.()?.has(nodeId(peer)) === false,
  })
  const cloneDetector = startCloneDetector(swarm)

  swarm.addEventListener('peer:discovery', ({ detail }) => {
    redial.addAddresses(detail.id.toString(), detail.multiaddrs.map(String))
  })

  swarm.addEventListener('peer:identify', ({ detail }) => {
    const peer = detail.peerId.toString()
    const { direct, direction, remoteAddr } = detail.connection
    const announcedAddresses = dialableAddresses(detail.listenAddrs, options.isClusterInternal).map(String)
    const reachedAddress = direct && direction === 'outbound' ? withoutPeerId(remoteAddr).toString() : null
    redial.addAddresses(
      peer,
      reachedAddress === null ? announcedAddresses : [reachedAddress, ...announcedAddresses],
    )
    if (reachedAddress !== null) peerStore.markProven(peer, reachedAddress)
  })

  return {
    peerStore,
    requestConnection: redial.requestConnection,
    postpone: redial.postpone,
    failingAddresses: redial.failingAddresses,
    recordAnnouncement: (peer, addresses) => {
      if (peer === self) cloneDetector.checkAddresses(addresses)
      else redial.addAddresses(peer, addresses, { hasJustAnnounced: true })
    },
    dial: (peer, addresses) => {
      if (peer === self) return cloneDetector.checkAddresses(addresses)
      redial.addAddresses(peer, addresses)
      redial.requestConnection(peer)
    },
    dialUnverified: async (addresses, abortSignal) => {
      const multiaddrs = addresses.flatMap((text) => readMultiaddr(text) ?? [])
      try {
        const signal = AbortSignal.any([abortSignal, AbortSignal.timeout(UNVERIFIED_DIAL_TIMEOUT_MS)])
        const { remotePeer } = await swarm.dial(multiaddrs, { signal })
        redial.addAddresses(remotePeer.toString(), addresses)
        return true
      } catch {
        return false
      }
    },
    knownPeers: () => peerStore.knownPeers(),
    begin: (configured, remembered) => {
      for (const { text, address } of configured) peerStore.addConfigured(text, address)
      redial.begin()
      for (const knownPeer of remembered) redial.remember(knownPeer)
    },
    stop: () => {
      redial.stop()
      cloneDetector.stop()
    },
  }
}
