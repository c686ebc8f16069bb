/** Counts peers that fail the handshake, which libp2p does not report. */
import type { Connection, ConnectionProtector } from '@libp2p/interface'
import { isMultiaddr } from '@multiformats/multiaddr'
import { LogThrottle } from '../../../base/log/log-throttle.ts'
import { ipOf, peerIdOf } from '../addresses/addresses.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'

export interface Strangers {
  isGreeting(ip: string): boolean
  watch(make: () => ConnectionProtector): () => ConnectionProtector
  admitted(connection: Connection): void
  denied(connection: { readonly timeline: object }): void
}

/** @param onLost ended during the handshake, but not rejected here */
export function watchStrangers(
  ports: Pick<NetworkCallbacks, 'log' | 'count'>,
  onLost: (connection: { readonly timeline: object }, ip: string, error: unknown) => void,
): Strangers {
  // By `timeline`, which a raw connection and libp2p's wrapper share.
  const admitted = new WeakSet<object>()
  const denied = new WeakSet<object>()
  const throttle = new LogThrottle()
  const greeting = new Map<object, string>()
  return {
    isGreeting: (ip) => [...greeting.values()].includes(ip),
    watch: (make) => () => {
      const protector = make()
      return {
        protect: async (connection, options) => {
          greeting.set(connection.timeline, remoteIp(connection))
          connection.addEventListener('close', ({ error }) => {
            greeting.delete(connection.timeline)
            if (admitted.has(connection.timeline)) return
            const ip = remoteIp(connection)
            if (!denied.has(connection.timeline)) onLost(connection, ip, error)
            if (connection.direction === 'outbound') return
            ports.count('network.stranger')
            if (throttle.mayLog(ip, performance.now())) ports.log('info', 'network.stranger', { ip })
          })
          return await protector.protect(connection, options)
        },
      }
    },
    admitted: (connection) => {
      admitted.add(connection.timeline)
      greeting.delete(connection.timeline)
    },
    denied: ({ timeline }) => {
      denied.add(timeline)
    },
  }
}

/** A relayed connection has no IP; the end of the peer ID stands for it. */
export function remoteIp(connection: object): string {
  const address = 'remoteAddr' in connection ? connection.remoteAddr : null
  if (!isMultiaddr(address)) return 'unknown'
  const isRelayed = address.getComponents().some(({ name }) => name === 'p2p-circuit')
  const peer = peerIdOf(address)?.slice(-8)
  return isRelayed ? (peer === undefined ? 'a rendezvous' : `…${peer}`) : (ipOf(address) ?? 'unknown')
}
