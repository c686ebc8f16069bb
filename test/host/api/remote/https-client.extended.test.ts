/** Tests which member the remote API client turns to if its first choice fails. */

import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { createServer as createTlsServer } from 'node:tls'
import { describe, expect, it, vi } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { createDaemonClient } from '../../../../src/host/api/client.ts'
import { createTlsCredentials } from '../../../../src/host/api/remote/certificate.ts'
import {
  type ClusterAccess,
  createHttpsTransport,
  type MemberAddress,
} from '../../../../src/host/api/remote/https-client.ts'
import { connectRelayed, lookUpSite } from '../../../../src/host/api/remote/relay-client.ts'
import { answerSchema, readMessage, sendMessage } from '../../../../src/host/api/remote/relay-protocol.ts'
import { deriveSiteId, signSiteProof } from '../../../../src/host/api/remote/site-key.ts'
import { peerIdFromKey } from '../../../../src/host/state/identity/peer-id.ts'
import { type RemoteMember, startMember } from '../../../cli/remote-member.ts'
import { defined } from '../../../defined.ts'
import { eventually } from '../../../eventually.ts'
import { failureOf, startFrozenListener, startHungServer, useFakeClock } from '../../base/faults.ts'
import { listen } from '../../base/outbound/tinyproxy.ts'

const { privateKey } = generateKeyPairSync('ed25519')
const operator = defined(peerIdFromKey(privateKey))
const credentials = await createTlsCredentials(privateKey)

const onLoopback = (port: number): MemberAddress => ({ host: '127.0.0.1', port })
const addressOf = ({ address }: RemoteMember): MemberAddress => onLoopback(Number(address.split(':')[1]))

async function startAuthorizingMember(): Promise<RemoteMember> {
  const member = await startMember()
  member.authorize({ operators: [operator] })
  return member
}

const clientFor = (addresses: readonly MemberAddress[], access: Partial<ClusterAccess> = {}) =>
  createDaemonClient(
    createHttpsTransport({
      name: 'shop',
      addresses: () => addresses,
      credentials: Promise.resolve(credentials),
      isMember: () => true,
      isServer: () => true,
      onReached: () => undefined,
      ...access,
    }),
  )

/** Lets the client open its sockets, which needs no timer. */
const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** Advances the fake clock until the promise settles, for a timeout that starts at an unknown moment. */
async function afterTimeouts<T>(promise: Promise<T>): Promise<T> {
  await eventually(async () => {
    await vi.advanceTimersByTimeAsync(1_000)
    expect(await Promise.race([promise, 'pending'])).not.toBe('pending')
  })
  return await promise
}

describe('the second address of a cluster', () => {
  it.each([
    ['refuses connections', freePort],
    ['drops packets', startFrozenListener],
    ['never completes the TLS handshake', async () => (await startHungServer()).port],
    ['closes the connection', () => listen(createServer((socket) => socket.destroy()))],
  ])('answers if the first address %s', async (_, startFault) => {
    const member = await startAuthorizingMember()
    const client = clientFor([onLoopback(await startFault()), addressOf(member)])
    expect((await client.status()).self.id).toBe(member.id)
  })

  it('gets a request that needs a server if the first address belongs to an agent', async () => {
    const agent = await startAuthorizingMember()
    const server = await startAuthorizingMember()
    const client = clientFor([agent, server].map(addressOf), { isServer: (id) => id === server.id })
    await client.survey({})
    expect([agent.daemon.surveys.length, server.daemon.surveys.length]).toEqual([0, 1])
  })

  it('does not hide the first member’s refusal of the key by being unreachable', async () => {
    const client = clientFor([addressOf(await startMember()), onLoopback(await freePort())])
    await expect(client.status()).rejects.toMatchObject({ code: 'MUSTER_E_API_KEY' })
  })
})

describe('a connection to a member', () => {
  it('fails after five seconds if the address drops packets', async () => {
    const port = await startFrozenListener()
    useFakeClock()
    const failure = failureOf(clientFor([onLoopback(port)]).adopt())
    await nextTurn()
    await vi.advanceTimersByTimeAsync(5_000)
    expect(await failure).toMatchObject({
      message: `no member of shop answers: 127.0.0.1:${port} does not answer within 5 s`,
    })
  })

  it('by host name starts its five seconds once the name is resolved', async () => {
    const port = await startFrozenListener()
    useFakeClock()
    const request = clientFor([{ host: 'localhost', port }]).image({ source: 'shop' })
    expect(await afterTimeouts(failureOf(request))).toMatchObject({
      message: `no member of shop answers: localhost:${port} does not answer within 5 s`,
    })
  })

  it('times out if the member accepts the request, but never answers it', async () => {
    const member = await startAuthorizingMember()
    const asked = Promise.withResolvers<void>()
    member.daemon.traffic = () => new Promise(() => asked.resolve())
    useFakeClock()
    const failure = failureOf(clientFor([addressOf(member)]).traffic())
    await asked.promise
    await vi.advanceTimersByTimeAsync(10_000)
    expect(await failure).toMatchObject({ code: 'MUSTER_E_API_TIMEOUT' })
  })

  it('is closed after 15 seconds if the TLS handshake hangs', async () => {
    const hung = await startHungServer()
    useFakeClock()
    const failure = failureOf(clientFor([onLoopback(hung.port)]).adopt())
    await hung.asked
    await vi.advanceTimersByTimeAsync(15_000)
    expect(await failure).toMatchObject({ message: expect.stringContaining('does not answer within 15 s') })
    await hung.closed
  })

  it('is given up in time to show the error of a rendezvous that has failed too', async () => {
    const hung = await startHungServer()
    const rendezvous = await startRendezvous({ kind: 'offline', forMs: 180_000 })
    useFakeClock()
    const relayed = { ...rendezvous.address, relayTo: { id: operator, name: 'rack-1' } }
    const failure = failureOf(clientFor([relayed, onLoopback(hung.port)]).status())
    await vi.advanceTimersByTimeAsync(1)
    await Promise.all([hung.asked, rendezvous.closed])

    await vi.advanceTimersByTimeAsync(5_000)
    expect(await failure).toMatchObject({ message: expect.stringMatching(/shop is offline.*3 min ago/) })
  })
})

describe('after the first step of a command', () => {
  /** Starts a load balancer that sends each connection to the next member of the list, and then stays with the last. */
  async function startBalancer(...members: RemoteMember[]) {
    const balancer = { connections: 0, address: onLoopback(0) }
    const server = createServer((client) => {
      const member = defined(members[balancer.connections++] ?? members.at(-1))
      const upstream = connect(addressOf(member)).on('error', () => client.destroy())
      client.on('error', () => upstream.destroy())
      client.pipe(upstream).pipe(client)
    })
    balancer.address = onLoopback(await listen(server))
    return balancer
  }

  it('the client reconnects through a load balancer until it reaches the same member', async () => {
    const first = await startAuthorizingMember()
    const other = await startAuthorizingMember()
    const client = clientFor([(await startBalancer(first, other, other, first)).address])
    await client.survey({})
    await client.survey({})
    expect([first.daemon.surveys.length, other.daemon.surveys.length]).toEqual([2, 0])
  })

  it('the client gives up after 20 connections that reach another member, and only reads go there', async () => {
    const first = await startAuthorizingMember()
    const other = await startAuthorizingMember()
    const balancer = await startBalancer(first, other)
    const client = clientFor([balancer.address])
    await client.survey({})

    await expect(client.survey({})).rejects.toMatchObject({
      hint: expect.stringContaining('several machines share one address'),
    })
    expect(balancer.connections).toBe(21)
    expect((await client.status()).self.id).toBe(other.id)
  })
})

it('reads go to the fallback addresses once the usual member is down, but commands do not', async () => {
  const usual = await startAuthorizingMember()
  const other = await startAuthorizingMember()
  const client = clientFor([addressOf(usual)], { fallbackAddresses: () => [usual, other].map(addressOf) })
  await usual.stop()

  expect((await client.status()).self.id).toBe(other.id)
  expect((await client.status()).self.id).toBe(other.id)
  await expect(client.survey({})).rejects.toMatchObject({ code: 'MUSTER_E_NO_DAEMON' })
  expect(other.daemon.surveys).toEqual([])
})

/** Starts a rendezvous that gives this answer to every request, or no answer. */
async function startRendezvous(answer: object | null) {
  const asked = Promise.withResolvers<void>()
  const closed = Promise.withResolvers<void>()
  const server = createTlsServer(credentials, (socket) => {
    socket.on('error', () => undefined).on('close', () => closed.resolve())
    socket.on('data', () => {
      asked.resolve()
      if (answer !== null) socket.write(`${JSON.stringify(answer)}\n`)
    })
  })
  return { address: onLoopback(await listen(server)), asked: asked.promise, closed: closed.promise }
}

describe('a rendezvous', () => {
  const psk = new Uint8Array(32).fill(7)
  const servers = [{ id: operator, proof: signSiteProof(psk, operator) }]
  const connectThrough = (address: MemberAddress): Promise<unknown> =>
    failureOf(connectRelayed(address, credentials, operator, new AbortController().signal))

  it.each([
    ['refuses connections', async () => onLoopback(await freePort())],
    ['hangs', async () => (await startRendezvous(null)).address],
    ['sends an invalid message', async () => (await startRendezvous({ kind: 'nonsense' })).address],
    ['has reached a limit', async () => (await startRendezvous({ kind: 'limit', limit: 'max' })).address],
    ['does not know the site', async () => (await startRendezvous({ kind: 'servers', servers: [] })).address],
  ])('finds a site’s servers although the first rendezvous %s', async (_, startFault) => {
    const addresses = [await startFault(), (await startRendezvous({ kind: 'servers', servers })).address]
    expect(await lookUpSite('shop', deriveSiteId(psk), addresses, credentials)).toEqual([operator])
  })

  it('that is named by its host name is given up four seconds after the name is resolved', async () => {
    const port = await startFrozenListener()
    useFakeClock()
    expect(await afterTimeouts(connectThrough({ host: 'localhost', port }))).toMatchObject({
      message: `localhost:${port} does not answer within 4 s`,
    })
  })

  it('that stops reading its messages is disconnected, instead of filling the sender’s memory', async () => {
    const socket = connect(await startFrozenListener(), '127.0.0.1')
    const failure = failureOf(once(socket, 'close'))
    while (!socket.destroyed) sendMessage(socket, { kind: 'ok' })
    expect(await failure).toMatchObject({ message: 'does not read its messages' })
    await expect(readMessage(socket, answerSchema, 600_000)).rejects.toThrow('does not read its messages')
  })

  it('that drops packets is given up after four seconds', async () => {
    const port = await startFrozenListener()
    useFakeClock()
    const failure = connectThrough(onLoopback(port))
    await vi.advanceTimersByTimeAsync(4_000)
    expect(await failure).toMatchObject({ message: `127.0.0.1:${port} does not answer within 4 s` })
  })

  it.each([
    [
      'completes the TLS handshake',
      () => startHungServer().then((hung) => ({ ...hung, address: onLoopback(hung.port) })),
    ],
    ['answers the request', () => startRendezvous(null)],
  ])('that never %s is disconnected after eight seconds', async (_, startFault) => {
    const { address, asked, closed } = await startFault()
    useFakeClock()
    const failure = connectThrough(address)
    await asked
    await vi.advanceTimersByTimeAsync(8_000)
    expect(await failure).toMatchObject({ message: expect.stringContaining('does not answer within 8 s') })
    await closed
  })
})
