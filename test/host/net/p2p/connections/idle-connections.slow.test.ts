/** Uses real connections, and advances a fake wall clock by an hour to make them idle. */
import { afterEach, expect, it, vi } from 'vitest'
import { eventually } from '../../../../eventually.ts'
import { makePeers, type TestPeer } from '../peers.ts'

const peers = makePeers()
afterEach(async () => {
  vi.useRealTimers()
  await peers.end()
})

/** Twice the number of connections that each machine opens by default. */
const KEPT_CONNECTIONS = 16

it('a machine with too many relayed connections closes idle ones, but keeps its connection to the leader', async () => {
  const relay = await peers.start()
  const startBehindNat = (leader: string | null = null): Promise<TestPeer> =>
    peers.start({ listen: [], peers: [relay.address], leader: () => leader })
  const first = await startBehindNat()
  const home = await startBehindNat(first.id)
  const others = [first]
  while (others.length < KEPT_CONNECTIONS + 4) others.push(await startBehindNat())
  for (const other of others) other.network.dial(home.id, [])
  const relayed = (): string[] => home.network.connected().filter((id) => id !== relay.id)
  await eventually(() => expect(relayed()).toHaveLength(others.length))
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 3_600_000 })
  await eventually(() => expect(relayed().length).toBeLessThanOrEqual(KEPT_CONNECTIONS))
  expect(home.network.connected()).toEqual(expect.arrayContaining([first.id, relay.id]))
})
