import { afterEach, describe, expect, it, vi } from 'vitest'
import { freePort } from '../../../../../lab/machines/free-port.ts'
import { startCloneDetector } from '../../../../../src/host/net/p2p/discovery/clone-detector.ts'
import { makePeers, newKey } from '../peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

const SOON = { timeout: 120_000, interval: 20 }

describe('the detection of cloned machines', () => {
  it('notifies both machines that share an identity key', async () => {
    const privateKey = await newKey()
    const detected: string[] = []
    const original = await peers.start({ privateKey, onCloneDetected: () => detected.push('original') })
    const copy = await peers.start({ privateKey, onCloneDetected: () => detected.push('copy') })
    expect(copy.id).toBe(original.id)
    copy.network.dial(copy.id, original.network.addresses().map(String))
    await vi.waitFor(() => expect([...new Set(detected)].sort()).toEqual(['copy', 'original']), SOON)
  })

  it('reports no clone if a machine connects to itself through another of its addresses', async () => {
    const detected: string[] = []
    const port = await freePort()
    const alone = await peers.start({
      onCloneDetected: (ip) => detected.push(ip),
      listen: [`0.0.0.0:${port}`],
    })
    // All of 127/8 reaches this machine, as a forwarded router port might.
    alone.network.dial(alone.id, [`/ip4/127.0.0.2/tcp/${port}`])
    await vi.waitFor(() => expect(alone.count('network.handshake.unfinished')).toBeGreaterThan(0), SOON)
    expect(detected).toEqual([])
  })
})

it.each([
  ['is dropped after three failed dials', 'connection refused', 3],
  ['is dialled every 10 s while it has this machine’s key', 'Can not dial self', 7],
])('the address of a suspected clone %s', async (_, error, dials) => {
  vi.useFakeTimers()
  const dial = vi.fn(() => Promise.reject(new Error(error)))
  const detector = startCloneDetector({ dial, getMultiaddrs: () => [] })
  detector.checkAddresses(['/ip4/192.0.2.1/tcp/7946'])

  await vi.advanceTimersByTimeAsync(62_000)
  detector.stop()
  vi.useRealTimers()
  expect(dial).toHaveBeenCalledTimes(dials)
})
