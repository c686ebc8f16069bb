import { expect, it } from 'vitest'
import { DATA_FRAME_BYTES_MAX } from '../../../src/host/downloads/file-protocol.ts'
import { FlowWindow } from '../../../src/host/downloads/get-file.ts'

interface Link {
  readonly bytesPerSecond: number
  readonly roundTripMs: number
}

/** Simulates a one-minute transfer. Returns the longest queueing delay and the utilisation of the link. */
function simulateMinute({ bytesPerSecond, roundTripMs }: Link): {
  readonly queueMs: number
  readonly share: number
} {
  const window = new FlowWindow(roundTripMs)
  const sender = { allowed: [{ upTo: 128 * 1024, at: 0 }], upTo: 128 * 1024, sent: 0, freeAt: 0 }
  let queueMs = 0
  while (sender.freeAt < 60_000) {
    while (sender.allowed[0]?.upTo === sender.sent) sender.allowed.shift()
    const [grant] = sender.allowed
    if (grant === undefined) throw new Error('nothing more is allowed')
    const bytes = Math.min(DATA_FRAME_BYTES_MAX, grant.upTo - sender.sent)
    sender.sent += bytes
    sender.freeAt = Math.max(sender.freeAt, grant.at) + (bytes / bytesPerSecond) * 1_000
    queueMs = Math.max(queueMs, sender.freeAt - grant.at)
    const now = sender.freeAt + roundTripMs / 2
    const more = window.recordReceived(bytes, now)
    sender.upTo += more
    if (more > 0) sender.allowed.push({ upTo: sender.upTo, at: now + roundTripMs / 2 })
  }
  return { queueMs, share: sender.sent / (bytesPerSecond * 60) }
}

it.each([
  ['a 1 Mbit/s link', { bytesPerSecond: 125_000, roundTripMs: 20 }],
  ['a 10 Mbit/s link', { bytesPerSecond: 1_250_000, roundTripMs: 30 }],
  ['a satellite link', { bytesPerSecond: 1_000_000, roundTripMs: 600 }],
  ['a LAN', { bytesPerSecond: 12_500_000, roundTripMs: 1 }],
])(
  'a file transfer uses over 75 percent of the bandwidth of %s, with under 1.1 s of queueing delay',
  (_, link) => {
    const { queueMs, share } = simulateMinute(link)
    expect(share).toBeGreaterThan(0.75)
    expect(queueMs).toBeLessThan(1_100)
  },
)

it('a peer that sends more file data than the flow control window allows causes a protocol violation error', () => {
  const window = new FlowWindow(1)
  window.recordReceived(128 * 1024, 0)
  expect(() => window.recordReceived(2 ** 21, 1)).toThrow(/exceeded the flow control window/)
})
