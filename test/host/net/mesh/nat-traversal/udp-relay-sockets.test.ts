import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { networkInterfaces } from 'node:os'
import { multiaddr } from '@multiformats/multiaddr'
import { expect, it } from 'vitest'
import { freePort } from '../../../../../lab/machines/free-port.ts'
import { UdpRelay } from '../../../../../src/host/net/mesh/nat-traversal/udp-relay.ts'
import { encodeRelayPing } from '../../../../../src/host/net/mesh/nat-traversal/udp-relay-pings.ts'
import { openUdpRelaySockets } from '../../../../../src/host/net/mesh/nat-traversal/udp-relay-sockets.ts'
import type { Interfaces } from '../../../../../src/host/net/p2p/addresses/interfaces.ts'
import { RelayBudget } from '../../../../../src/host/net/p2p/relay/relay-budget.ts'
import { eventually } from '../../../../eventually.ts'

const withAddresses = (...addresses: readonly string[]): Interfaces => ({
  lo: (networkInterfaces().lo ?? [])
    .slice(0, 1)
    .flatMap((info) => addresses.map((address) => ({ ...info, address }))),
})

/** Opens a client socket that accepts datagrams only from the given address and port, as a NAT router does. */
async function connectClient(address: string, port: number): Promise<{ socket: Socket; received: number[] }> {
  const received: number[] = []
  const socket = createSocket('udp4').on('message', (datagram) => received.push(datagram[0] ?? 0))
  socket.connect(port, address)
  await once(socket, 'connect')
  return { socket, received }
}

it('the UDP relay replies from the address that each client contacted, including addresses added later', async ({
  onTestFinished,
}) => {
  const relay = new UdpRelay({
    budget: new RelayBudget(),
    clientsPerOwnerMax: 64,
    isBlocked: () => false,
    count: () => undefined,
  })
  const port = await freePort()
  let interfaces = withAddresses('127.0.0.2')
  const sockets = await openUdpRelaySockets([multiaddr(`/ip4/0.0.0.0/tcp/${port}`)], {
    relay,
    count: () => undefined,
    interfaces: () => interfaces,
  })
  onTestFinished(sockets.close)
  interfaces = withAddresses('127.0.0.2', '127.0.0.3')
  expect(await sockets.renew()).toBe(port)

  const clients = [await connectClient('127.0.0.2', port), await connectClient('127.0.0.3', port)]
  onTestFinished(() => {
    for (const { socket } of clients) socket.close()
  })
  const tickets = [
    relay.issueTicket('a', 'b', performance.now()),
    relay.issueTicket('b', 'a', performance.now()),
  ]
  await eventually(() => {
    for (const [i, { socket }] of clients.entries()) {
      socket.send(encodeRelayPing(Buffer.from(tickets[i] ?? '', 'hex')))
      socket.send(new Uint8Array(1_452).fill(4))
    }
    for (const { received } of clients) expect(received).toContain(4)
  })

  interfaces = withAddresses('127.0.0.3')
  await sockets.renew()
  const other = createSocket('udp4').bind({ port, address: '127.0.0.2' })
  await once(other, 'listening')
  other.close()
})

it('the UDP relay reports a port that is in use, skips a missing address, and binds the port once it is free', async ({
  onTestFinished,
}) => {
  const other = createSocket('udp4').bind(0, '127.0.0.1')
  await once(other, 'listening')
  const { port } = other.address()
  const count = (): void => undefined
  const relay = new UdpRelay({
    budget: new RelayBudget(),
    clientsPerOwnerMax: 64,
    isBlocked: () => false,
    count,
  })
  const listeners = [multiaddr('/ip6/2001:db8::dead/tcp/7946'), multiaddr(`/ip4/127.0.0.1/tcp/${port}`)]
  const sockets = await openUdpRelaySockets(listeners, { relay, count })
  onTestFinished(sockets.close)

  expect(await sockets.renew()).toBeNull()
  expect(sockets.problems).toMatchObject([
    { code: 'network.relay-port-taken', message: expect.stringContaining(`port ${port} `) },
  ])

  await once(other.close(), 'close')
  expect(await sockets.renew()).toBe(port)
  expect(sockets.problems).toEqual([])
})
