import type { Connection, Stream } from '@libp2p/interface'
import { streamPair } from '@libp2p/utils'
import { expect, it, onTestFinished, vi } from 'vitest'
import { RelayBudget } from '../../../../../src/host/net/p2p/relay/relay-budget.ts'
import { startRelayLatency } from '../../../../../src/host/net/p2p/relay/relay-latency.ts'
import {
  acceptOrReject,
  relayStream,
  requestRelay,
} from '../../../../../src/host/net/p2p/relay/relay-protocol.ts'
import { textSchema } from '../../../../../src/host/net/p2p/relay/relay-requests.ts'
import type { Swarm } from '../../../../../src/host/net/p2p/swarm.ts'
import { eventually } from '../../../../eventually.ts'

const connectionWith = (newStream: () => Promise<Stream>): Connection =>
  ({ newStream }) as unknown as Connection

/** Asks a relay for a stream to a target peer. `target` handles the relay's offer, and null is a dead connection. */
async function askRelay(target: ((stream: Stream) => unknown) | null) {
  const [request, atRelay] = await streamPair()
  const [offer, atTarget] = await streamPair()
  const to = connectionWith(async () => {
    if (target === null) throw new Error('the connection is closed')
    target(atTarget)
    return offer
  })

  const ended = vi.fn()
  const share = new RelayBudget().share('a,b')
  const isCarried = relayStream(atRelay, () => ({ to, from: 'a', share, onEnded: ended }))
  const opened = requestRelay(
    'b',
    connectionWith(async () => request),
    1,
  )
  return { opened, isCarried, ended, atTarget }
}

const answerWith = (answer: 'no' | (() => void)) => (stream: Stream) =>
  acceptOrReject(stream, async (offered, signal) => {
    await offered.receive(textSchema, signal)
    return answer
  })

it.each([
  ['has just disconnected', null],
  ['refuses', answerWith('no')],
  ['resets the stream', (stream: Stream) => stream.abort(new Error('reset'))],
  ['sends an oversized answer', (stream: Stream) => stream.send(Uint8Array.of(0xff, 0x7f, 0))],
])('a relay fails the request and frees its capacity if the target peer %s', async (_, target) => {
  const { opened, isCarried, ended } = await askRelay(target)
  await expect(opened).rejects.toThrow()
  expect(await isCarried).toBe(false)
  await eventually(() => expect(ended).toHaveBeenCalledOnce())
})

it('a relay fails the request and frees its capacity if the target peer never answers', async () => {
  const deadline = new AbortController()
  const timeout = vi.spyOn(AbortSignal, 'timeout').mockReturnValueOnce(deadline.signal)
  onTestFinished(() => timeout.mockRestore())
  const { opened, isCarried, ended } = await askRelay((stream) =>
    stream.addEventListener('message', () => deadline.abort()),
  )

  await expect(opened).rejects.toThrow()
  expect(await isCarried).toBe(false)
  expect(ended).toHaveBeenCalledOnce()
})

it('a relay resets the other end and frees its capacity if one end of a relayed stream is reset', async () => {
  const { opened, ended, atTarget } = await askRelay(answerWith(() => undefined))
  const stream = await opened
  stream.abort(new Error('the connection is dead'))

  await eventually(() => expect(atTarget.status).toBe('reset'))
  expect(ended).toHaveBeenCalledOnce()
})

it('the latency through a relay is unknown if the relay does not answer the request', async () => {
  const latencyFrom = await startRelayLatency({
    node: { handle: async () => undefined } as unknown as Swarm,
    connections: { directConnectionTo: () => null },
    roundTripOf: () => null,
  })
  const [stream, atRelay] = await streamPair()
  atRelay.abort(new Error('unsupported'))
  expect(
    await latencyFrom(
      'b',
      connectionWith(async () => stream),
    ),
  ).toBeNull()
})
