import { randomBytes } from 'node:crypto'
import { generateKeyPair } from '@libp2p/crypto/keys'
import { multiaddr } from '@multiformats/multiaddr'
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { makeToken } from '../../../../src/core/base/token.ts'
import { testRendezvous, visitDht } from '../../../../src/host/net/rendezvous/dht-visit.ts'
import { startPublicNode } from '../../../../src/host/net/rendezvous/public-node.ts'
import type { Rendezvous } from '../../../../src/host/net/rendezvous/rendezvous.ts'
import { rendezvousProblems } from '../../../../src/host/net/rendezvous/rendezvous-problems.ts'
import { eventually } from '../../../eventually.ts'
import { addressOf, makeRendezvousServers, PROTOCOL } from './rendezvous-lab.ts'

const DAY_MS = 24 * 60 * 60_000

const lab = makeRendezvousServers()
const { machine } = lab
afterEach(async () => {
  vi.useRealTimers()
  await lab.end()
})

const codesOf = ({ rendezvous }: { readonly rendezvous: Rendezvous }): string[] =>
  rendezvous.problems().map(({ code }) => code)

describe('machines with the same rendezvous', () => {
  it('connect to each other if they share a network token, even if their clocks differ by a day', async () => {
    const rendezvous = [addressOf(await lab.open())]
    const token = makeToken(randomBytes(32), 3, 'shop-12', null)
    const first = await machine(token, rendezvous)
    await eventually(() => expect(codesOf(first)).toEqual(['rendezvous.alone']))
    vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + DAY_MS })
    const second = await machine(token, rendezvous)
    await eventually(() => expect(second.network.connected()).toEqual([first.id]))
    await eventually(() => expect(codesOf(second)).toEqual([]))
  })

  it('do not connect if their tokens differ', async () => {
    const rendezvous = [addressOf(await lab.open())]
    const one = await machine(makeToken(randomBytes(32), 3, 'shop-12', null), rendezvous)
    await eventually(() => expect(codesOf(one)).toEqual(['rendezvous.alone']))
    const other = await machine(makeToken(randomBytes(32), 3, 'shop-12', null), rendezvous)
    await eventually(() => expect(codesOf(other)).toEqual(['rendezvous.alone']))
    expect(other.network.connected()).toEqual([])
  })

  it('report rendezvous.unreached with the address and the reason if the rendezvous refuses the connection', async () => {
    const id = addressOf(await lab.open())
      .split('/')
      .at(-1)
    const closed = `/ip4/127.0.0.1/tcp/${await freePort()}/p2p/${id}`
    const { rendezvous } = await machine(makeToken(randomBytes(32), 3, 'shop-12', null), [closed])
    const problem = await eventually(() => {
      const [found] = rendezvous.problems()
      expect(found?.code).toBe('rendezvous.unreached')
      return found
    })
    expect(problem?.message).toContain(`${closed} (connection refused)`)
    expect(problem?.hint).toContain('muster.discovery.rendezvous')
  })
})

it('a rendezvous has the same libp2p address after a restart with the same port and data directory', async () => {
  const settings = [`127.0.0.1:${await freePort()}`, lab.directory()] as const
  const first = await lab.open(...settings)
  const address = addressOf(first)
  await first.stop()
  const second = await lab.open(...settings)
  expect(addressOf(second)).toBe(address)
  await expect(lab.open(...settings)).rejects.toMatchObject({ code: 'MUSTER_E_PORT_TAKEN' })
})

it('the rendezvous check of `muster doctor` fails if the rendezvous does not serve the expected DHT protocol', async () => {
  const serverAddress = addressOf(await lab.open())
  expect(await testRendezvous([serverAddress], PROTOCOL)).toMatchObject([
    { address: serverAddress, failure: null, observedIp: '127.0.0.1', canRelay: true },
  ])
  const [result] = await testRendezvous([serverAddress], '/other/kad/1.0.0')
  expect(result?.failure).toBe('it does not serve the DHT /other/kad/1.0.0')
})

it('a DHT server does not learn the machines’ listening addresses through the libp2p identify protocol', async () => {
  const server = await startPublicNode({
    privateKey: await generateKeyPair('Ed25519'),
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    dht: { protocol: PROTOCOL, clientMode: false },
  })
  const reported: string[][] = []
  server.addEventListener('peer:identify', ({ detail }) => void reported.push(detail.listenAddrs.map(String)))
  try {
    const rendezvous = server.getMultiaddrs().map(String)
    const token = makeToken(randomBytes(32), 3, 'shop-12', null)
    const first = await machine(token, rendezvous)
    await eventually(() => expect(codesOf(first)).toEqual(['rendezvous.alone']))
    const second = await machine(token, rendezvous)
    await eventually(() => expect(second.network.connected()).toEqual([first.id]))
    expect(reported.length).toBeGreaterThan(1)
    expect(reported.flat()).toEqual([])
  } finally {
    await server.stop()
  }
})

it('machines meet through the second rendezvous while the first is down, and report the outage', async () => {
  const down = await lab.open()
  const rendezvous = [addressOf(down), addressOf(await lab.open())]
  await down.stop()
  const token = makeToken(randomBytes(32), 3, 'shop-12', null)
  const first = await machine(token, rendezvous)
  await eventually(() => expect(codesOf(first)).toEqual(['rendezvous.alone']))

  const second = await machine(token, rendezvous)
  await eventually(() => expect(second.network.connected()).toEqual([first.id]))
  await eventually(() => expect(codesOf(first)).toEqual(['rendezvous.shut']))
})

it('a machine keeps looking for its cluster after a lookup and the following status check have thrown', async () => {
  const failOnce = (): (() => void) =>
    vi.fn().mockImplementationOnce(() => {
      throw new Error('too many open files')
    })
  const checkStatus = failOnce()
  const seenAt = vi.fn(failOnce())
  const events: string[] = []
  const token = makeToken(randomBytes(32), 3, 'shop-12', null)
  const lonely = await machine(token, [addressOf(await lab.open())], undefined, {
    observedAddress: { setPublicIp: seenAt, recordObservations: () => undefined },
    log: (_, event) => events.push(event),
    status: () => {
      checkStatus()
      return { cluster: { leader: null }, nodes: [] }
    },
  })

  await expect.poll(() => codesOf(lonely), { timeout: 60_000 }).toEqual(['rendezvous.alone'])
  expect(events.slice(0, 3)).toEqual(['rendezvous.failed', 'rendezvous.failed', 'rendezvous.visit'])
})

it('stopping a machine during a rendezvous lookup logs no failure', async () => {
  const log = vi.fn()
  const token = makeToken(randomBytes(32), 3, 'shop-12', null)
  const { rendezvous } = await machine(token, [addressOf(await lab.open())], undefined, { log })
  await rendezvous.stop()
  expect(log).not.toHaveBeenCalled()
})

it('a lookup in a DHT that never answers ends at its deadline, and is reported as rendezvous.unkept', async () => {
  const server = await startPublicNode({
    privateKey: await generateKeyPair('Ed25519'),
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    dht: { protocol: '/other/kad/1.0.0', clientMode: true },
  })
  onTestFinished(async () => server.stop())
  const deadline = new AbortController()
  await server.handle(PROTOCOL, () => deadline.abort())

  const place = randomBytes(32)
  const result = await visitDht({
    rendezvous: server.getMultiaddrs().map(String),
    env: {},
    protocol: PROTOCOL,
    key: await generateKeyPair('Ed25519'),
    otherKeys: [],
    publishKey: place,
    lookupKeys: [place],
    localAddresses: [multiaddr('/ip4/127.0.0.1/tcp/7946')],
    isClusterInternal: () => false,
    signal: deadline.signal,
  })
  expect(result).toMatchObject({ statuses: [{ failure: null }], storedCount: 0, discovered: [] })
  expect(rendezvousProblems({ ...result, connectedCount: 0 }, false)).toMatchObject([
    { code: 'rendezvous.unkept' },
  ])
})
