import { afterEach, describe, expect, it, vi } from 'vitest'
import { delayedLink } from '../../../../slow-link.ts'
import { makePeers, type TestPeer } from '../peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

const SOON = { timeout: 120_000, interval: 20 }
const startBehindNat = (
  relay: TestPeer,
  options: Parameters<typeof peers.start>[0] = {},
): Promise<TestPeer> => peers.start({ listen: [], peers: [relay.address], ...options })

describe('two peers that accept no inbound connections', () => {
  it('use the relay with the lowest latency', async ({ onTestFinished }) => {
    const [near, ...far] = [await peers.start(), await peers.start(), await peers.start()]
    const links = await Promise.all(far.map(({ address }) => delayedLink(Number(address.split(':')[1]), 50)))
    onTestFinished(() => {
      for (const link of links) link.close()
    })
    const all = [near, ...far].map(({ address }) => address)
    const a = await startBehindNat(near, {
      peers: [near.address, ...links.map(({ port }) => `127.0.0.1:${port}`)],
    })
    const others = [1, 2, 3].map(() => startBehindNat(near, { peers: all }))
    const ids = (await Promise.all(others)).map(({ id }) => id)
    await vi.waitFor(() => {
      for (const each of [near, ...far]) expect(each.network.connected()).toHaveLength(4)
      for (const { id } of [near, ...far]) expect(a.network.routeTo(id)?.rttMs).toEqual(expect.any(Number))
    }, SOON)
    for (const id of ids) a.network.dial(id, [])
    await vi.waitFor(
      () => expect(ids.map((id) => a.network.routeTo(id)?.via)).toEqual(ids.map(() => near.id)),
      SOON,
    )
  })

  it('switch to a lower-latency relay that appears later', async ({ onTestFinished }) => {
    const [far, near] = [await peers.start(), await peers.start()]
    const link = await delayedLink(Number(far.address.split(':')[1]), 100)
    onTestFinished(() => link.close())
    const behindFar = { peers: [`127.0.0.1:${link.port}`] }
    const [a, b] = [await startBehindNat(far, behindFar), await startBehindNat(far, behindFar)]
    const relaysInUse = (): unknown[] => [a.network.routeTo(b.id)?.via, b.network.routeTo(a.id)?.via]
    a.network.dial(b.id, [])
    await vi.waitFor(() => expect(relaysInUse()).toEqual([far.id, far.id]), SOON)
    for (const { network } of [a, b]) network.dial(near.id, near.network.addresses().map(String))
    await vi.waitFor(() => expect(relaysInUse()).toEqual([near.id, near.id]), { ...SOON, timeout: 300_000 })
  })
})
