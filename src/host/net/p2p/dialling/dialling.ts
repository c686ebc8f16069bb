/** Collects peers' addresses from all sources, and keeps this machine connected. */
import type { Multiaddr } from '@multiformats/multiaddr'
import { dialableAddresses, readMultiaddr, withoutPeerId } from '../addresses/addresses.ts'
import type { Connections } from '../connections/connections.ts'
import { startCloneDetector } from '../discovery/clone-detector.ts'
import type { Swarm } from '../swarm.ts'
import type { Network, NetworkOptions } from '../types.ts'
import { type KnownPeer, PeerStore } from './peer-store.ts'
import { type Redial, startRedial } from './redial.ts'

const STRANGER_DIAL_MS = 10_000

export interface Dialling
  extends Pick<Network, 'dial' | 'dialUnverified' | 'known'>,
    Pick<Redial, 'want' | 'postpone' | 'failing' | 'stop'> {
  readonly targets: PeerStore
  heard(peer: string, addresses: readonly string[]): void
  begin(
    written: readonly { readonly text: string; readonly address: Multiaddr }[],
    remembered: readonly KnownPeer[],
  ): void
}

export function startDialling(
  swarm: Swarm,
  connections: Connections,
  options: Pick<NetworkOptions, 'isInside' | 'count'>,
): Dialling {
  const self = swarm.peerId.toString()
  const targets = new PeerStore(self, connections.has, options.isInside)
  const redial = startRedial(swarm, connections, targets, options)
  const clones = startCloneDetector(swarm)
  swarm.addEventListener('peer:discovery', ({ detail }) => {
    redial.learn(detail.id.toString(), detail.multiaddrs.map(String))
  })
  swarm.addEventListener('peer:identify', ({ detail }) => {
    const peer = detail.peerId.toString()
    const { direct, direction, remoteAddr } = detail.connection
    const own = dialableAddresses(detail.listenAddrs, options.isInside).map(String)
    const reached = direct && direction === 'outbound' ? withoutPeerId(remoteAddr).toString() : null
    redial.learn(peer, reached === null ? own : [reached, ...own])
    if (reached !== null) targets.prove(peer, reached)
  })
  return {
    targets,
    want: redial.want,
    postpone: redial.postpone,
    failing: redial.failing,
    heard: (peer, addresses) => {
      if (peer === self) clones.seek(addresses)
      else redial.learn(peer, addresses, { answered: true })
    },
    dial: (peer, texts) => {
      if (peer === self) return clones.seek(texts)
      redial.learn(peer, texts)
      redial.want(peer)
    },
    dialUnverified: async (texts, ending) => {
      const multiaddrs = texts.flatMap((text) => readMultiaddr(text) ?? [])
      try {
        const signal = AbortSignal.any([ending, AbortSignal.timeout(STRANGER_DIAL_MS)])
        const { remotePeer } = await swarm.dial(multiaddrs, { signal })
        redial.learn(remotePeer.toString(), texts)
        return true
      } catch {
        return false
      }
    },
    known: () => targets.known(),
    begin: (written, remembered) => {
      for (const { text, address } of written) targets.write(text, address)
      redial.begin()
      for (const known of remembered) redial.remember(known)
    },
    stop: () => {
      redial.stop()
      clones.stop()
    },
  }
}
