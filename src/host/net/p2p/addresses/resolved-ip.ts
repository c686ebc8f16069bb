/**
 * Replaces the host name in a connection's remote address with the resolved IP. The IP is needed to tell a peer at
 * which address it was reached, and to find the connection in the kernel's TCP statistics.
 */
import type { Socket } from 'node:net'
import type { ConnectionProtector, MultiaddrConnection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import ipaddr from 'ipaddr.js'

/** Wraps the connection protector, the first hook that sees every connection, to record the remote IP. */
export const withRemoteIp = (createProtector: () => ConnectionProtector) => (): ConnectionProtector => {
  const protector = createProtector()
  return {
    protect: async (connection, options) => {
      setRemoteIp(connection as unknown as MultiaddrConnection)
      return await protector.protect(connection, options)
    },
  }
}

function setRemoteIp(connection: MultiaddrConnection & { readonly socket?: Socket }): void {
  const [host, ...otherComponents] = connection.remoteAddr.getComponents()
  const { remoteAddress } = connection.socket ?? {}
  if (host?.name.startsWith('dns') !== true || remoteAddress === undefined) return

  const ip = ipaddr.process(remoteAddress.replace(/%.*$/, ''))
  const suffix = otherComponents.map(({ name, value }) => `/${name}/${value}`).join('')
  connection.remoteAddr = multiaddr(`/${ip.kind() === 'ipv6' ? 'ip6' : 'ip4'}/${ip.toString()}${suffix}`)
}
