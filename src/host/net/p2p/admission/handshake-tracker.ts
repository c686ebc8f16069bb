/** Counts peers that fail the handshake, which libp2p does not report. */
import type { Connection, ConnectionProtector } from '@libp2p/interface'
import { isMultiaddr } from '@multiformats/multiaddr'
import { LogThrottle } from '../../../base/log/log-throttle.ts'
import { ipOf, peerIdOf } from '../addresses/addresses.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import type { Keyring } from './keyring.ts'

/** The progress event that tells a dialler that TCP has connected. libp2p's next event needs a reply from the peer. */
export const HANDSHAKE_STARTED = 'muster:handshake-started'
/** A peer rejects a handshake at once. One that ends after this time has probably timed out, at either end. */
const REJECTION_WITHIN_MS = 5_000

export interface HandshakeTracker {
  isHandshaking(ip: string): boolean
  watch(createProtector: () => ConnectionProtector): () => ConnectionProtector
  recordAdmitted(connection: Connection): void
  recordDenied(connection: { readonly timeline: object }): void
}

interface HandshakeLoss {
  readonly ip: string
  readonly error: unknown
  readonly hasTimedOut: boolean
}

/** Tracks handshakes. Calls `onLost` if a connection closes mid-handshake without this machine rejecting it. */
export function watchHandshakes(
  callbacks: Pick<NetworkCallbacks, 'log' | 'count'>,
  keyring: Pick<Keyring, 'usesForeignKey'>,
  onLost: (connection: { readonly timeline: object }, loss: HandshakeLoss) => void,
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
          const startedAt = performance.now()
          handshaking.set(connection.timeline, remoteIp(connection))
          // libp2p passes the dial's options on, although the protector's type does not say so.
          const { onProgress }: { readonly onProgress?: (event: Event) => void } = Object(options)
          onProgress?.(new Event(HANDSHAKE_STARTED))

          connection.addEventListener('close', ({ error }) => {
            handshaking.delete(connection.timeline)
            if (admitted.has(connection.timeline)) return

            const ip = remoteIp(connection)
            const now = performance.now()
            const isDenied = denied.has(connection.timeline)
            if (!isDenied)
              onLost(connection, { ip, error, hasTimedOut: now - startedAt >= REJECTION_WITHIN_MS })
            if (connection.direction === 'outbound') return

            // A peer that has sent too little to show its key may have the token, and merely be overloaded.
            const isStranger = isDenied || keyring.usesForeignKey(connection)
            const event = isStranger ? 'network.stranger' : 'network.handshake.unfinished'
            callbacks.count(event)
            if (throttle.mayLog(`${event} ${ip}`, now)) callbacks.log('info', event, { ip })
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
