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
import { RECEIVED_BYTES } from '../mesh-timing.ts'
import { isWireguardMessage } from './tunnel-frames.ts'
import type { UdpAddress, UdpRelay } from './udp-relay.ts'
import { pingKind, ticketIn } from './udp-relay-pings.ts'

export interface UdpRelaySockets {
  /** Updates the sockets to match the local addresses. Returns the UDP port, or null if no socket is open. */
  renew(): Promise<number | null>
  readonly problems: readonly HostProblem[]
  close(): void
}

interface UdpRelaySocketsOptions {
  readonly relay: UdpRelay
  readonly count: (name: string) => void
  readonly onStray?: (datagram: Uint8Array, from: UdpAddress, now: number) => void
  readonly interfaces?: () => Interfaces
}

export async function openUdpRelaySockets(
  listeners: readonly Multiaddr[],
  options: UdpRelaySocketsOptions,
): Promise<UdpRelaySockets> {
  const { interfaces = networkInterfaces } = options
  const sockets = new Map<string, Socket>()
  let taken: readonly number[] = []
  const renewals = new SerialQueue()
  let isClosed = false

  const open = async ({ address, port }: UdpAddress): Promise<Socket> => {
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
    const wanted = new Map(bindAddresses(listeners, interfaces()).map((local) => [textOf(local), local]))
    for (const [name, socket] of sockets) {
      if (wanted.has(name)) continue
      sockets.delete(name)
      socket.close()
    }
    const refused = new Set<number>()
    for (const [name, local] of wanted) {
      if (sockets.has(name)) continue
      try {
        const socket = await open(local)
        if (isClosed) return void socket.close()
        sockets.set(name, socket)
        serve(socket, name, sockets, options)
      } catch (error) {
        // Report a failed UDP bind only if the port is in use. The TCP listener on this address reports other errors.
        if (errorCode(error) === 'EADDRINUSE') refused.add(local.port)
      }
    }
    taken = [...refused]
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
      const [first] = sockets.values()
      return first?.address().port ?? null
    },
    get problems() {
      return taken.map(portTaken)
    },
    close,
  }
}

/** Expands `0.0.0.0` and `::` to the local addresses, excluding pod interfaces and IPv6 link-local addresses. */
function bindAddresses(listeners: readonly Multiaddr[], interfaces: Interfaces): UdpAddress[] {
  const all = Object.entries(interfaces)
    .flatMap(([name, list = []]) => (isPodInterface(name) ? [] : list))
    .map(({ address }) => address)
    .filter((address) => !(address.includes(':') && isLinkLocal(address)))
  return listeners.flatMap((local) => {
    const address = ipOf(local)
    const port = portOf(local)
    if (address === null || port === null) return []
    const isAny = address === '0.0.0.0' || address === '::'
    const own = isAny ? all.filter((each) => each.includes(':') === address.includes(':')) : [address]
    return own.map((each) => ({ address: each, port }))
  })
}

const textOf = ({ address, port }: UdpAddress): string => `${address} ${port}`

/** Creates a UDP socket that skips Node's address lookup, which would add 50% to the cost of each send. */
const newSocket = (type: 'udp4' | 'udp6'): Socket =>
  createSocket({
    type,
    ipv6Only: type === 'udp6',
    recvBufferSize: RECEIVED_BYTES,
    lookup: (address, _options, callback) => callback(null, address, type === 'udp6' ? 6 : 4),
  })

function serve(
  socket: Socket,
  name: string,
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
    if (kind === 'ping') relay.locate(ticketIn(datagram), { address, port, socket: name }, now)
    const to = relay.onward({ address, port }, datagram.length, now)
    if (to === null) onStray?.(datagram, { address, port }, now)
    else sockets.get(to.socket)?.send(datagram, to.port, to.address)
  })
}

const portTaken = (port: number): HostProblem => ({
  code: 'network.relay-port-taken',
  severity: 'warning',
  message: `UDP port ${port} is taken by another program, so this machine relays traffic for other machines over TCP, which is slower`,
  hint: `stop the program that \`ss -ulpn sport = :${port}\` shows, or choose another port under muster.listen`,
})
