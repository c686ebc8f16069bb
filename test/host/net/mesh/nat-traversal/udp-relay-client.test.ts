import { expect, it, onTestFinished, vi } from 'vitest'
import { UdpRelayClient } from '../../../../../src/host/net/mesh/nat-traversal/udp-relay-client.ts'
import type { RelayTicket } from '../../../../../src/host/net/mesh/nat-traversal/udp-relay-tickets.ts'

it('a relay that refuses UDP tickets is asked again with exponential backoff, or at once if the peer starts to ping', async () => {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  const start = performance.now()
  const askedAt: number[] = []
  const client = new UdpRelayClient({
    requestTicket: (): Promise<RelayTicket> => {
      askedAt.push(Math.round((performance.now() - start) / 1_000))
      return Promise.reject(new Error('the relay does not support UDP'))
    },
    onAttempt: () => undefined,
    onChange: () => undefined,
    onDatagram: () => undefined,
    count: () => undefined,
  })
  onTestFinished(() => {
    client.close()
    vi.useRealTimers()
  })

  await vi.advanceTimersByTimeAsync(20_000)
  client.wake()
  await vi.advanceTimersByTimeAsync(100)
  expect(askedAt).toEqual([0, 1, 3, 7, 15, 20])
})
