import type { Connection } from '@libp2p/interface'
import { streamPair } from '@libp2p/utils'
import { multiaddr } from '@multiformats/multiaddr'
import { expect, it, onTestFinished, vi } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import { RENDEZVOUS } from '../../../../src/core/plan/specs.ts'
import { RELAY_CODEC } from '../../../../src/host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../../../src/host/net/p2p/streams/typed-stream.ts'
import { requestObservedPort, watchObservedPort } from '../../../../src/host/net/rendezvous/observed-port.ts'

const IPV4 = multiaddr('/ip4/192.0.2.1/tcp/7946')
const IPV6 = multiaddr('/ip6/2001:db8::1/tcp/7946')
const SEEN = '203.0.113.7:40001'

/** Returns an IPv6 connection to a rendezvous that sends these messages. */
async function rendezvousSending(...messages: readonly string[]) {
  const [stream, remote] = await streamPair()
  const conversation = new TypedStream(remote, RELAY_CODEC)
  const answer = (): void => {
    for (const message of messages) void conversation.send(message)
  }
  remote.addEventListener('message', answer, { once: true })
  return { stream, connection: { remoteAddr: IPV6, newStream: async () => stream } as unknown as Connection }
}

it('a machine that is connected to a rendezvous over IPv6 learns its public port from the server’s IPv4 address', async () => {
  const { connection } = await rendezvousSending('yes', SEEN)
  const beacon = vi.fn(async (_key: string, _endpoint: string | null) => undefined)

  await expect(requestObservedPort(connection, [IPV6], { setBeacon: beacon })).rejects.toThrow(
    'no IPv4 address',
  )
  expect(await requestObservedPort(connection, [IPV6, IPV4], { setBeacon: beacon })).toBe(SEEN)
  expect(beacon.mock.calls.map(([, endpoint]) => endpoint)).toEqual(['192.0.2.1:7946', null])
})

it.each([
  ['the rendezvous is full', 'no', async () => undefined, 'is full'],
  ['`wg` fails', 'yes', () => Promise.reject(new Error('wg failed')), 'wg failed'],
])('a request for the public port closes its stream if %s', async (_, answer, beacon, error) => {
  const { connection, stream } = await rendezvousSending(answer)
  await expect(requestObservedPort(connection, [IPV4], { setBeacon: beacon })).rejects.toThrow(error)
  expect(stream.status).toBe('aborted')
})

it('a machine asks for its public port with exponential backoff while no rendezvous sees its UDP packets', async () => {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  onTestFinished(() => void vi.useRealTimers())
  const start = performance.now()
  const askedAt: number[] = []
  const ports = async (): Promise<Map<string, string>> => {
    askedAt.push(Math.round((performance.now() - start) / 1_000))
    return new Map(askedAt.length < 3 ? [] : [['rendezvous', SEEN]])
  }
  const peers = [{ id: nodeId('other'), path: 'relayed' } as const]

  const ending = new AbortController()
  const watching = watchObservedPort(
    {
      mesh: { setBeacon: async () => undefined, observedState: () => ({ up: true, peers, problems: [] }) },
      network: { addresses: () => [], routeTo: () => ({ via: RENDEZVOUS, rttMs: null }) },
      relayGroups: { ports, connections: ['first'] },
      observedAddress: { recordObservations: () => undefined },
    },
    ending.signal,
  )
  await vi.advanceTimersByTimeAsync(180_000)
  ending.abort()
  await watching

  expect(askedAt).toEqual([0, 50, 150, 175])
})
