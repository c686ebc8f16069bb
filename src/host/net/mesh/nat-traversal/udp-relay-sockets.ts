/**
 * Manages the UDP relay's sockets, which use the TCP listener's port number. Each local address gets a socket, because
 * a reply must come from the address that the client sent to (RFC 1122, 4.1.3.5), or the client's NAT drops it.
 */
import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { networkInterfaces } from 'node:os'
import type { Multiaddr } from '@multiformats/multiaddr'
import { errorCode } from '../../../../core/base/error-text.ts'
import type { HostProblem } from '../../../../core/base/problem.ts'
import { SerialQueue } from '../../../base/serial-queue.ts'
import { ipOf, isLinkLocal, portOf } from '../../p2p/addresses/addresses.ts'
import { type Interfaces, isPodInterface } from '../../p2p/addresses/interfaces.ts'
import { UDP_RECEIVE_BUFFER_BYTES } from '../mesh-timing.ts'
import { isWireguardMessage } from './tunnel-frames.ts'
import type { UdpAddress, UdpRelay } from './udp-relay.ts'
import { pingKind, readRelayTicket } from './udp-relay-pings.ts'

export interface UdpRelaySockets {
  /** Updates the sockets to match the local addresses. Returns the UDP port, or null if no socket is open. */
  renew(): Promise<number | null>
  readonly problems: readonly HostProblem[]
  close(): void
}

interface UdpRelaySocketsOptions {
  readonly relay: UdpRelay
  readonly count: (counter: string) => void
  /** Receives the datagrams that the relay does not forward. */
  readonly onStray?: (datagram: Uint8Array, from: UdpAddress, now: number) => void
  readonly interfaces?: () => Interfaces
}

export async function openUdpRelaySockets(
  listeners: readonly Multiaddr[],
  options: UdpRelaySocketsOptions,
): Promise<UdpRelaySockets> {
  const { interfaces = networkInterfaces } = options
  const sockets = new Map<string, Socket>()
  let portsInUse: readonly number[] = []
  const renewals = new SerialQueue()
  let isClosed = false

  const bindSocket = async ({ address, port }: UdpAddress): Promise<Socket> => {
    const socket = newSocket(address.includes(':') ? 'udp6' : 'udp4')
    try {
      const listening = once(socket, 'listening')
      socket.bind({ port, address, exclusive: true })
      await listening
      return socket
    } catch (error) {
      socket.close()
      throw error
    }
  }

  const renew = async (): Promise<void> => {
    const desiredAddresses = new Map(
      bindAddresses(listeners, interfaces()).map((localAddress) => [addressKey(localAddress), localAddress]),
    )

    for (const [socketKey, socket] of sockets) {
      if (desiredAddresses.has(socketKey)) continue
      sockets.delete(socketKey)
      socket.close()
    }

    const conflictingPorts = new Set<number>()
    for (const [socketKey, localAddress] of desiredAddresses) {
      if (sockets.has(socketKey)) continue
      try {
        const socket = await bindSocket(localAddress)
        if (isClosed) return void socket.close()
        sockets.set(socketKey, socket)
        forwardDatagrams(socket, socketKey, sockets, options)
      } catch (error) {
        // Report a failed UDP bind only if the port is in use. The TCP listener on this address reports other errors.
        if (errorCode(error) === 'EADDRINUSE') conflictingPorts.add(localAddress.port)
      }
    }

    portsInUse = [...conflictingPorts]
  }

  const close = (): void => {
    isClosed = true
    for (const socket of sockets.values()) socket.close()
    sockets.clear()
  }

  await renew()
  return {
    renew: async () => {
      await renewals.run(renew)
      const [firstSocket] = sockets.values()
      return firstSocket?.address().port ?? null
    },
    get problems() {
      return portsInUse.map(portTakenProblem)
    },
    close,
  }
}

/** Expands `0.0.0.0` and `::` to the local addresses, excluding pod interfaces and IPv6 link-local addresses. */
function bindAddresses(listeners: readonly Multiaddr[], interfaces: Interfaces): UdpAddress[] {
  const localIps = Object.entries(interfaces)
    .flatMap(([nicName, list = []]) => (isPodInterface(nicName) ? [] : list))
    .map(({ address }) => address)
    .filter((address) => !(address.includes(':') && isLinkLocal(address)))

  return listeners.flatMap((listener) => {
    const address = ipOf(listener)
    const port = portOf(listener)
    if (address === null || port === null) return []

    const isWildcard = address === '0.0.0.0' || address === '::'
    const bindIps = isWildcard
      ? localIps.filter((ip) => ip.includes(':') === address.includes(':'))
      : [address]
    return bindIps.map((ip) => ({ address: ip, port }))
  })
}

const addressKey = ({ address, port }: UdpAddress): string => `${address} ${port}`

/** Creates a UDP socket that skips Node's address lookup, which would add 50% to the cost of each send. */
const newSocket = (type: 'udp4' | 'udp6'): Socket =>
  createSocket({
    type,
    ipv6Only: type === 'udp6',
    recvBufferSize: UDP_RECEIVE_BUFFER_BYTES,
    lookup: (address, _options, callback) => callback(null, address, type === 'udp6' ? 6 : 4),
  })

function forwardDatagrams(
  socket: Socket,
  socketKey: string,
  sockets: ReadonlyMap<string, Socket>,
  { relay, count, onStray }: UdpRelaySocketsOptions,
): void {
  // Treat a send error like packet loss: count it and continue.
  socket.on('error', () => count('network.lane.unsent'))
  socket.on('message', (datagram, { address, port }) => {
    // Ignore source port 0, because Node throws when sending to it.
    if (port === 0) return

    const now = performance.now()
    const kind = pingKind(datagram)
    if (kind === null && !isWireguardMessage(datagram)) return
    if (kind === 'ping') {
      relay.recordClientAddress(readRelayTicket(datagram), { address, port, socket: socketKey }, now)
    }

    const destination = relay.routeDatagram({ address, port }, datagram.length, now)
    if (destination === null) onStray?.(datagram, { address, port }, now)
    else sockets.get(destination.socket)?.send(datagram, destination.port, destination.address)
  })
}

const portTakenProblem = (port: number): HostProblem => ({
  code: 'network.relay-port-taken',
  message: `UDP port ${port} is taken by another program, so this machine relays traffic for other machines over TCP, which is slower`,
  hint: `stop the program that \`ss -ulpn sport = :${port}\` shows, or choose another port under muster.listen`,
})
