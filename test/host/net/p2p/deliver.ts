import { expect, vi } from 'vitest'
import { bytes, type TestPeer, text } from './peers.ts'

/**
 * Sends a message and waits until it is received. A message waits only five seconds for a connection, which can take
 * longer on a busy machine. Like the core, this function resends dropped messages.
 */
export async function deliver(from: TestPeer, to: TestPeer, message: string): Promise<void> {
  const lost = (): number => from.count('network.queue.expired') + from.count('network.send.failed')
  let lostBefore: number | null = null
  await vi.waitFor(
    () => {
      const received = to.received.map((each) => text(each.bytes))
      if (!received.includes(message) && lost() !== lostBefore) {
        lostBefore = lost()
        from.network.send(to.id, bytes(message))
      }
      expect(received).toContain(message)
    },
    { timeout: 120_000, interval: 20 },
  )
}
