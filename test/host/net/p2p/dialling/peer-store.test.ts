import { multiaddr } from '@multiformats/multiaddr'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { dialOrder, PeerStore } from '../../../../../src/host/net/p2p/dialling/peer-store.ts'
import { atLeast } from '../../../../defined.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => vi.useRealTimers())

const LAN = '/ip4/192.0.2.5/tcp/7946'
const addressOfDay = (night: number): string => `/ip6/2001:db8:${night}::5/tcp/7946`

it('the peer store keeps the newest 16 addresses of a peer whose address changes daily', () => {
  const targets = new PeerStore(
    'self',
    () => true,
    () => false,
  )
  for (let night = 1; night <= 100; night++) {
    targets.learn('peer', [LAN, addressOfDay(night)])
    vi.advanceTimersByTime(24 * 60 * 60_000)
  }
  const [known] = targets.knownPeers()
  expect(known?.addresses).toHaveLength(16)
  expect(known?.addresses.slice(0, 3)).toEqual([LAN, addressOfDay(100), addressOfDay(99)])
  const [target] = targets.all()
  expect(target && dialOrder(target).slice(0, 2).map(String)).toEqual([LAN, addressOfDay(100)])
  // Mark all known addresses as recently failed.
  for (const entry of target?.addresses.values() ?? []) entry.failedAt = performance.now()
  expect(targets.learn('peer', [LAN, addressOfDay(101)])?.isNew).toBe(true)
  expect(targets.knownPeers()[0]?.addresses.slice(0, 2)).toEqual([LAN, addressOfDay(101)])
})

it('the peer store keeps a peer’s last working address, however many new addresses that peer announces', () => {
  const targets = new PeerStore(
    'self',
    () => true,
    () => false,
  )
  const router = '/ip4/198.51.100.7/tcp/7946'
  const own = (day: number): string[] =>
    Array.from({ length: 16 }, (_, n) => `/ip4/172.${n + 100}.${day}.1/tcp/7946`)
  targets.learn('peer', [router])
  targets.markProven('peer', router)
  for (let day = 1; day <= 3; day++) {
    vi.advanceTimersByTime(1_000)
    targets.learn('peer', own(day))
  }
  expect(targets.knownPeers()[0]?.addresses).toEqual([router, ...own(3).slice(0, 15)])
  const [target] = targets.all()
  expect(target && dialOrder(target).map(String)[0]).toBe(router)
})

it('a host that discovery.peers lists with two ports counts as connected if a peer is connected on either port', () => {
  const targets = new PeerStore(
    'self',
    (peer) => peer === 'other',
    () => false,
  )
  for (const port of [7946, 7947])
    targets.addConfigured(`home.example:${port}`, multiaddr(`/dns/home.example/tcp/${port}`))
  const [first, second] = atLeast(2, targets.all())
  first.peer = 'self'
  expect(targets.isHostConnected(second)).toBe(false)
  first.peer = 'other'
  expect(targets.isHostConnected(second)).toBe(true)
})

it('a host listed in discovery.peers counts as connected even if the connection uses another of its addresses', () => {
  const targets = new PeerStore(
    'self',
    (peer) => peer === 'rented',
    () => false,
  )
  targets.addConfigured('[2001:db8::1]:7946', multiaddr('/ip6/2001:db8::1/tcp/7946'))
  targets.addConfigured('shop.example', multiaddr('/dns/shop.example/tcp/7946'))
  const [six, name] = atLeast(2, targets.all())
  expect([six, name].map((target) => targets.isHostConnected(target))).toEqual([false, false])
  targets.learn('rented', ['/ip4/192.0.2.1/tcp/7946', '/ip6/2001:db8::1/tcp/7946'])
  name.resolvedIps = ['192.0.2.1']
  expect([six, name].map((target) => targets.isHostConnected(target))).toEqual([true, true])
})
