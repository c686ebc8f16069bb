import type { Connection, Libp2p } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { expect, it, onTestFinished, vi } from 'vitest'
import { HANDSHAKE_STARTED } from '../../../../../src/host/net/p2p/admission/handshake-tracker.ts'
import type { Connections } from '../../../../../src/host/net/p2p/connections/connections.ts'
import { DialSlots } from '../../../../../src/host/net/p2p/dialling/dial-slots.ts'
import { PeerStore } from '../../../../../src/host/net/p2p/dialling/peer-store.ts'
import { startRedial } from '../../../../../src/host/net/p2p/dialling/redial.ts'

const HANDSHAKE_TIMEOUT_MS = 30_000
const CONNECT_TIMEOUT_MS = 4_000
const never = (): boolean => false
const wait = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** How long a peer's handshake takes while this many handshakes run, or `off` if TCP does not connect. */
type HandshakeMs = (peer: string, concurrency: number) => number | 'off'

/** Starts redialling on a fake clock. */
function startDialling(handshakeMs: HandshakeMs, isUnknown: (peer: string) => boolean = never) {
  vi.useFakeTimers()
  const connected = new Set<string>()
  const handshaking = new Set<string>()

  const dial = async ([address]: Multiaddr[], { onProgress }: { onProgress(event: Event): void }) => {
    const peer = address?.getComponents().at(-1)?.value ?? ''
    await wait(1)
    if (handshakeMs(peer, 0) === 'off')
      throw await wait(CONNECT_TIMEOUT_MS).then(() => new Error('no answer'))

    onProgress(new Event(HANDSHAKE_STARTED))
    handshaking.add(peer)
    await wait(1)
    const durationMs = Number(handshakeMs(peer, handshaking.size))
    await wait(Math.min(durationMs, HANDSHAKE_TIMEOUT_MS))
    handshaking.delete(peer)
    if (durationMs > HANDSHAKE_TIMEOUT_MS) throw new Error('timed out')

    connected.add(peer)
    return { remotePeer: peer, remoteAddr: address } as unknown as Connection
  }

  const node = { peerId: 'a', dial, getMultiaddrs: () => [] } as unknown as Libp2p
  const connections = {
    peers: () => [...connected],
    directConnectionTo: (peer: string) => (connected.has(peer) ? {} : null),
    watch: () => undefined,
  } as unknown as Connections
  const peerStore = new PeerStore('a', (peer) => connected.has(peer), never)
  const options = { slots: new DialSlots(), isUnknown, count: () => undefined }
  const redial = startRedial(node, connections, peerStore, options)
  onTestFinished(() => {
    redial.stop()
    vi.useRealTimers()
  })

  const discover = (name: string, count: number): void => {
    for (let i = 0; i < count; i++) redial.addAddresses(`${name}${i}`, [`/ip4/192.0.2.${i + 1}/tcp/7946`])
  }
  return { redial, discover, connected, handshaking }
}

it('handshakes that time out lead to fewer at once, which then succeed', async () => {
  const { discover, connected, handshaking } = startDialling(
    (_, concurrency) => concurrency * 9_000,
    () => true,
  )
  discover('peer', 100)

  await vi.advanceTimersByTimeAsync(5_000)
  expect(handshaking.size).toBe(4)
  await vi.advanceTimersByTimeAsync(60_000)
  expect(handshaking.size).toBeLessThanOrEqual(2)
  expect(connected.size).toBeGreaterThan(0)
})

it('quick handshakes raise the limit', async () => {
  const { discover, handshaking } = startDialling(() => 100)
  discover('peer', 100)
  await vi.advanceTimersByTimeAsync(250)
  expect(handshaking.size).toBe(16)
})

it('while handshakes are slow, a machine with a few connections dials only requested and unknown peers', async () => {
  const { redial, discover, connected } = startDialling(
    () => 2_000,
    (peer) => peer.startsWith('unknown'),
  )
  discover('peer', 100)
  await vi.advanceTimersByTimeAsync(20_000)
  expect(connected.size).toBe(4)

  discover('requested', 1)
  redial.requestConnection('requested0')
  discover('unknown', 1)
  await vi.advanceTimersByTimeAsync(3_000)
  expect([...connected].slice(4).sort()).toEqual(['requested0', 'unknown0'])
})

it('after a pause, a machine opens one more connection, and the rest once handshakes are quick', async () => {
  let handshakeMs = 4_000
  const { discover, connected } = startDialling(() => handshakeMs)
  discover('peer', 100)
  await vi.advanceTimersByTimeAsync(100_000)
  expect(connected.size).toBe(5)

  handshakeMs = 10
  await vi.advanceTimersByTimeAsync(40_000)
  expect(connected.size).toBe(32)
})

it('while handshakes are slow, a machine dials unknown peers one at a time', async () => {
  const { discover, handshaking } = startDialling(
    () => 2_000,
    () => true,
  )
  discover('peer', 100)
  await vi.advanceTimersByTimeAsync(5_000)
  expect(handshaking.size).toBe(1)
})

it('a machine connects to all of ten peers although handshakes are slow', async () => {
  const { discover, connected } = startDialling(() => 2_000)
  discover('peer', 10)
  await vi.advanceTimersByTimeAsync(5_000)
  expect(connected.size).toBe(10)
})

it('peers that are powered off delay other dials by only a second', async () => {
  const { discover, connected } = startDialling((peer) => (peer.startsWith('off') ? 'off' : 10))
  discover('off', 4)
  await vi.advanceTimersByTimeAsync(10)
  discover('peer', 1)
  await vi.advanceTimersByTimeAsync(1_500)
  expect([...connected]).toEqual(['peer0'])
})

it('frozen peers that are redialled delay no other dial', async () => {
  const { discover, connected } = startDialling((peer) => (peer.startsWith('frozen') ? 60_000 : 10))
  discover('frozen', 4)
  await vi.advanceTimersByTimeAsync(100_000)

  discover('peer', 1)
  await vi.advanceTimersByTimeAsync(100)
  expect([...connected]).toEqual(['peer0'])
})
