import type { Connection, Libp2p } from '@libp2p/interface'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { Connections } from '../../../../../src/host/net/p2p/connections/connections.ts'
import { DialSlots } from '../../../../../src/host/net/p2p/dialling/dial-slots.ts'
import { PeerStore } from '../../../../../src/host/net/p2p/dialling/peer-store.ts'
import { startRedial } from '../../../../../src/host/net/p2p/dialling/redial.ts'

const PEER = '12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN'
const addressOf = (host: number): string => `/ip4/192.0.2.${host}/tcp/7946`
const never = (): boolean => false

/** Starts redialling on a fake clock. Every dial fails with the given error. */
function startFailing(error: string) {
  vi.useFakeTimers()
  const dials: string[][] = []
  const dial = (addresses: readonly Multiaddr[]): Promise<Connection> => {
    dials.push(addresses.map((address) => address.toString().replace(/\/p2p.*/, '')))
    return Promise.reject(new Error(error))
  }
  const node = { peerId: 'self', dial, getMultiaddrs: () => [] } as unknown as Libp2p
  const connections = {
    peers: () => [],
    directConnectionTo: () => null,
    watch: () => undefined,
  } as unknown as Connections
  const targets = new PeerStore('self', never, never)
  const redial = startRedial(node, connections, targets, {
    slots: new DialSlots(),
    isUnknown: never,
    count: () => undefined,
  })
  onTestFinished(() => {
    redial.stop()
    vi.useRealTimers()
  })
  return { redial, targets, dials }
}

it('after a dial has timed out, the next dial starts with the addresses that came last', async () => {
  const { redial, dials } = startFailing('no answer')
  await vi.advanceTimersByTimeAsync(1_000)
  const addresses = [1, 2, 3].map(addressOf)
  redial.addAddresses(PEER, addresses)

  await vi.advanceTimersByTimeAsync(3_000)
  expect(dials.slice(0, 2)).toEqual([addresses, addresses.toReversed()])
})

it('a discovered peer that never answers is forgotten after ten minutes, but a configured address is not', async () => {
  const { redial, targets, dials } = startFailing('no answer')
  targets.addConfigured('192.0.2.1', multiaddr(addressOf(1)))
  redial.addAddresses(PEER, [addressOf(2)])
  const dialledDuring = async (minutes: number): Promise<string[]> => {
    dials.length = 0
    await vi.advanceTimersByTimeAsync(minutes * 60_000)
    return [...new Set(dials.flat())].sort()
  }

  await dialledDuring(9)
  expect(await dialledDuring(3)).toEqual([addressOf(1), addressOf(2)])
  expect(await dialledDuring(1)).toEqual([addressOf(1)])
})

it('a configured address that leads to this machine is dialled again after ten minutes', async () => {
  const { targets, dials } = startFailing('Can not dial self')
  targets.addConfigured('192.0.2.1', multiaddr(addressOf(1)))

  await vi.advanceTimersByTimeAsync(9 * 60_000)
  expect(dials).toHaveLength(1)
  await vi.advanceTimersByTimeAsync(2 * 60_000)
  expect(dials).toHaveLength(2)
})

it('a full peer store evicts a peer that was never connected, and keeps configured and remembered peers', () => {
  const { redial, targets } = startFailing('no answer')
  targets.addConfigured('192.0.2.1', multiaddr(addressOf(1)))
  redial.remember({ id: PEER, addresses: [addressOf(2)] })
  for (let number = 0; number < 4_095; number++) targets.learn(`stranger-${number}`, [addressOf(3)])

  const names = targets.all().map(({ configuredAs: written, peer }) => written ?? peer)
  expect(names).toHaveLength(4_096)
  expect(names.slice(0, 3)).toEqual(['192.0.2.1', PEER, 'stranger-1'])
})
