/** Counts peers that fail the handshake, which libp2p does not report. */
import type { Connection, ConnectionProtector } from '@libp2p/interface'
import { isMultiaddr } from '@multiformats/multiaddr'
import { LogThrottle } from '../../../base/log/log-throttle.ts'
import { ipOf, peerIdOf } from '../addresses/addresses.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'

export interface HandshakeTracker {
  isHandshaking(ip: string): boolean
  watch(createProtector: () => ConnectionProtector): () => ConnectionProtector
  recordAdmitted(connection: Connection): void
  recordDenied(connection: { readonly timeline: object }): void
}

/** Tracks handshakes. Calls `onLost` if a connection closes mid-handshake without this machine rejecting it. */
export function watchHandshakes(
  callbacks: Pick<NetworkCallbacks, 'log' | 'count'>,
  onLost: (connection: { readonly timeline: object }, ip: string, error: unknown) => void,
): HandshakeTracker {
  // Identify connections by their `timeline` property, which stays the same object when libp2p wraps a connection.
  const admitted = new WeakSet<object>()
  const denied = new WeakSet<object>()
  const throttle = new LogThrottle()
  const handshaking = new Map<object, string>()

  return {
    isHandshaking: (ip) => [...handshaking.values()].includes(ip),
    watch: (createProtector) => () => {
      const protector = createProtector()
      return {
        protect: async (connection, options) => {
          handshaking.set(connection.timeline, remoteIp(connection))
          connection.addEventListener('close', ({ error }) => {
            handshaking.delete(connection.timeline)
            if (admitted.has(connection.timeline)) return

            const ip = remoteIp(connection)
            if (!denied.has(connection.timeline)) onLost(connection, ip, error)
            if (connection.direction === 'outbound') return
            callbacks.count('network.stranger')
            if (throttle.mayLog(ip, performance.now())) callbacks.log('info', 'network.stranger', { ip })
          })
          return await protector.protect(connection, options)
        },
      }
    },
    recordAdmitted: (connection) => {
      admitted.add(connection.timeline)
      handshaking.delete(connection.timeline)
    },
    recordDenied: ({ timeline }) => {
      denied.add(timeline)
    },
  }
}

/** Returns the remote IP address for display. A relayed connection has none, so the peer ID's suffix is used. */
export function remoteIp(connection: object): string {
  const address = 'remoteAddr' in connection ? connection.remoteAddr : null
  if (!isMultiaddr(address)) return 'unknown'
  const isRelayed = address.getComponents().some(({ name }) => name === 'p2p-circuit')
  if (!isRelayed) return ipOf(address) ?? 'unknown'

  const peerSuffix = peerIdOf(address)?.slice(-8)
  return peerSuffix === undefined ? 'a rendezvous' : `…${peerSuffix}`
}
