import { randomBytes } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { afterEach, expect, it } from 'vitest'
import { freePort } from '../../../lab/machines/free-port.ts'
import { makeToken, type Token } from '../../../src/core/base/token.ts'
import { encodeRelayPing, readRelayTicket } from '../../../src/host/net/mesh/nat-traversal/udp-relay-pings.ts'
import { testRendezvous } from '../../../src/host/net/rendezvous/dht-visit.ts'
import { DEFAULT_LIMITS } from '../../../src/tools/rendezvous-server/limits.ts'
import { RelayQuotas } from '../../../src/tools/rendezvous-server/quotas.ts'
import { eventually } from '../../eventually.ts'
import { bytes, type TestPeer, text } from '../../host/net/p2p/peers.ts'
import {
  addressOf,
  makeRendezvousServers,
  PROTOCOL,
  type RendezvousMachine,
} from '../../host/net/rendezvous/rendezvous-lab.ts'

const harness = makeRendezvousServers()
afterEach(harness.end)

const newToken = (): Token => makeToken(randomBytes(32), 3, 'shop-12', null)
const heard = (peer: TestPeer): string[] => peer.received.map((each) => text(each.bytes))
/** Starts a machine that accepts no incoming connections. */
const startUnreachable = (token: Token, rendezvous: readonly string[]): Promise<RendezvousMachine> =>
  harness.machine(token, rendezvous, { listen: [] })

it('the rendezvous relays between machines that cannot reach each other, but only if they share a token', async () => {
  const rendezvous = [addressOf(await harness.open())]
  const token = newToken()
  const [a, b, c] = [
    await startUnreachable(token, rendezvous),
    await startUnreachable(token, rendezvous),
    await startUnreachable(token, rendezvous),
  ]
  const ours = [a, b, c]
  // This machine has the libp2p pre-shared key. It is excluded only because its token selects another rendezvous room.
  const stranger = await startUnreachable(newToken(), rendezvous)
  await eventually(() => {
    for (const { id, network } of ours)
      expect(network.connected().toSorted()).toEqual(
        ours.flatMap((other) => (other.id === id ? [] : [other.id])).sort(),
      )
  })
  await eventually(() => {
    if (!heard(b).includes('hello')) a.network.send(b.id, bytes('hello'))
    expect(heard(b)).toContain('hello')
  })
  expect(a.network.routeTo(b.id)?.via).toBe('rendezvous')
  expect(stranger.network.connected()).toEqual([])
})

it('two machines connect through a rendezvous even if one of its two configured addresses is unreachable', async () => {
  const good = addressOf(await harness.open())
  const dead = good.replace(/tcp\/\d+/, `tcp/${await freePort()}`)
  expect(await testRendezvous([dead, good], PROTOCOL)).toMatchObject(
    [dead, good].map((address) => ({ address, failure: null, canRelay: true })),
  )
  const token = newToken()
  const [a, b] = [await startUnreachable(token, [dead, good]), await startUnreachable(token, [good, dead])]
  await eventually(() => expect(a.network.connected()).toEqual([b.id]))
})

it('a client that knows a cluster’s rendezvous lookup key, but not the network token, cannot connect to the cluster’s machines', async () => {
  const rendezvous = [addressOf(await harness.open())]
  const token = newToken()
  const one = await startUnreachable(token, rendezvous)
  const impostor = await harness.machine(token, rendezvous, { listen: [], token: 8 })
  await eventually(() =>
    expect(one.count('network.stranger') + impostor.count('network.stranger')).toBeGreaterThan(0),
  )
  expect([one, impostor].map(({ network }) => network.connected())).toEqual([[], []])
})

it('two machines that relay traffic through the rendezvous switch to relaying through a cluster member once both are connected to that member', async () => {
  const rendezvous = [addressOf(await harness.open())]
  const token = newToken()
  const member = await harness.machine(token, [])
  const [a, b] = [await startUnreachable(token, rendezvous), await startUnreachable(token, rendezvous)]
  const routes = (): unknown[] => [a.network.routeTo(b.id)?.via, b.network.routeTo(a.id)?.via]
  await eventually(() => expect(routes()).toEqual(['rendezvous', 'rendezvous']))
  for (const { network } of [a, b])
    network.dial(member.id, [`/ip4/127.0.0.1/tcp/${member.address.split(':')[1]}`])
  await eventually(() => expect(routes()).toEqual([member.id, member.id]))
})

it('after a token rotation, a machine with either the old or the new network token can reach the members through the rendezvous', async () => {
  const rendezvous = [addressOf(await harness.open())]
  const [former, newest] = [newToken(), newToken()]
  let tokens: readonly [Token, ...Token[]] = [former]
  const ended: string[] = []
  const startMember = (): Promise<RendezvousMachine> =>
    harness.machine(() => tokens, rendezvous, { listen: [], onDisconnected: (peer) => ended.push(peer) })
  const [a, b] = [await startMember(), await startMember()]
  await eventually(() => expect([a, b].map(({ network }) => network.connected())).toEqual([[b.id], [a.id]]))
  tokens = [newest, former]
  const [newcomer, outdated] = [
    await startUnreachable(newest, rendezvous),
    await startUnreachable(former, rendezvous),
  ]
  await eventually(() => {
    for (const { network } of [newcomer, outdated])
      expect(network.connected()).toEqual(expect.arrayContaining([a.id, b.id]))
  })
  expect(ended.filter((peer) => peer === a.id || peer === b.id)).toEqual([])
})

it('machines reconnect after the rendezvous restarts', async () => {
  const place = [`127.0.0.1:${await freePort()}`, harness.directory()] as const
  const first = await harness.open(...place)
  const rendezvous = [addressOf(first)]
  const token = newToken()
  const [a, b] = [await startUnreachable(token, rendezvous), await startUnreachable(token, rendezvous)]
  await eventually(() => expect(a.network.connected()).toEqual([b.id]))
  await first.stop()
  await eventually(() => expect(a.network.connected()).toEqual([]))
  await harness.open(...place)
  await eventually(() => {
    if (!heard(b).includes('again')) a.network.send(b.id, bytes('again'))
    expect(heard(b)).toContain('again')
  })
})

it('machines switch to a second rendezvous when the first goes down', async () => {
  const [first, second] = [await harness.open(), await harness.open()]
  const rendezvous = [first, second].map(addressOf)
  const token = newToken()
  const [a, b] = [await startUnreachable(token, rendezvous), await startUnreachable(token, rendezvous)]
  await eventually(() => expect(a.network.connected()).toEqual([b.id]))
  await first.stop()
  await eventually(() => {
    if (!heard(b).includes('still here')) a.network.send(b.id, bytes('still here'))
    expect(heard(b)).toContain('still here')
  })
})

it('the rendezvous relays UDP datagrams only for machines with an established connection', async () => {
  const rendezvous = [addressOf(await harness.open())]
  const token = newToken()
  const [a, b] = [await startUnreachable(token, rendezvous), await startUnreachable(token, rendezvous)]
  await eventually(() => expect([a.network.connected(), b.network.connected()]).toEqual([[b.id], [a.id]]))
  const given = await Promise.all([a.network.relayTicket(b.id), b.network.relayTicket(a.id)])
  const tickets = given.filter((ticket) => ticket !== null)
  expect(tickets).toHaveLength(2)
  const heard: string[] = []
  const sockets = tickets.map(() =>
    createSocket('udp4').on('message', (each) => heard.push(readRelayTicket(each))),
  )
  const stranger = createSocket('udp4').on('message', () => heard.push('stranger'))
  await eventually(() => {
    for (const [i, { host, port, ticket }] of tickets.entries()) {
      sockets[i]?.send(encodeRelayPing(ticket), port, host)
      stranger.send(encodeRelayPing(new Uint8Array(16)), port, host)
    }
    expect(new Set(heard)).toEqual(
      new Set(tickets.map(({ ticket }) => readRelayTicket(encodeRelayPing(ticket)))),
    )
  })
  for (const socket of [...sockets, stranger]) socket.close()
  expect(await a.network.relayTicket(a.id)).toBeNull()
})

it('one cluster on a rendezvous cannot use up the relay capacity of other clusters', () => {
  const quotas = new RelayQuotas(DEFAULT_LIMITS)
  const now = performance.now()
  const takeAll = (names: readonly string[]): number => {
    let count = 0
    for (; quotas.exceededLimit(names) === null; count += 1) quotas.acquire(names, now)
    return count
  }
  expect(takeAll(['greedy', '192.0.2.1'])).toBe(DEFAULT_LIMITS.maxConnectionsPerSite)
  expect(quotas.exceededLimit(['modest', '192.0.2.2'])).toBeNull()
  const own = quotas.acquire(['modest', '192.0.2.2'], now)
  const greedy = new RelayQuotas(DEFAULT_LIMITS)
  const [first, second] = [
    greedy.acquire(['greedy', '192.0.2.1'], now),
    greedy.acquire(['greedy', '192.0.2.3'], now),
  ]
  for (let i = 0; i < 200; i++) first.chargeData(64 * 1024)
  expect(second.chargeData(1024 * 1024)).toBe(false)
  expect(own.chargeData(64 * 1024)).toBe(true)
  expect(takeAll(['greedy', '192.0.2.3'])).toBe(0)
})

it('a machine reports rendezvous.full while the rendezvous is at its --max-machines limit, and clears the problem once the limit is raised', async () => {
  const place = [`127.0.0.1:${await freePort()}`, harness.directory()] as const
  const full = await harness.open(...place, { maxMachines: 0 })
  const { rendezvous } = await startUnreachable(newToken(), [addressOf(full)])
  const problem = expect.objectContaining({
    code: 'rendezvous.full',
    message: expect.stringContaining('--max-machines 0'),
  })
  await eventually(() => expect(rendezvous.problems()).toContainEqual(problem))
  await full.stop()
  await harness.open(...place)
  await eventually(() => expect(rendezvous.problems()).not.toContainEqual(problem))
})

it('a machine reports rendezvous.full if the --max-connections limit of the rendezvous prevents a connection to another machine', async () => {
  const full = await harness.open(`127.0.0.1:${await freePort()}`, harness.directory(), { maxConnections: 0 })
  const token = newToken()
  const machines = [
    await startUnreachable(token, [addressOf(full)]),
    await startUnreachable(token, [addressOf(full)]),
  ]
  await eventually(() =>
    expect(machines.flatMap(({ rendezvous }) => rendezvous.problems())).toContainEqual(
      expect.objectContaining({
        code: 'rendezvous.full',
        message: expect.stringContaining('--max-connections 0'),
      }),
    ),
  )
})
