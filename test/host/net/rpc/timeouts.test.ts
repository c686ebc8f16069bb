import { streamPair } from '@libp2p/utils'
import { expect, it, onTestFinished, vi } from 'vitest'
import * as z from 'zod'
import { nodeId } from '../../../../src/core/base/ids.ts'
import { closedByPeer, jsonCodec } from '../../../../src/host/net/p2p/streams/typed-stream.ts'
import { type DedicatedCall, handleDedicated } from '../../../../src/host/net/rpc/call.ts'
import { callMember } from '../../../../src/host/net/rpc/client.ts'
import { sendLongRequest, serveDedicated } from '../../../../src/host/net/rpc/dedicated.ts'
import { respond, sendRequest } from '../../../../src/host/net/rpc/exchange.ts'
import { startPeers } from '../../../../src/host/net/rpc/peers.ts'
import { eventually } from '../../../eventually.ts'

const CALL: DedicatedCall<null, string> = {
  protocol: '/test/1',
  codec: jsonCodec({ frameBytesMax: 1_024 }),
  request: z.null(),
  response: z.string(),
  streamsMax: 1,
  timeoutMs: 50,
}
const NEVER_ABORTED = new AbortController().signal

it.each([
  ['a request', sendRequest],
  ['a long-running request', sendLongRequest],
])('%s to a peer that never answers times out, and resets its stream', async (_, send) => {
  const [near, far] = await streamPair()
  await expect(send(async () => near, CALL, null, NEVER_ABORTED)).rejects.toThrow(/abort/i)
  await eventually(() => expect(far.status).toBe('reset'))
})

it('a stream on which no request arrives is reset after the timeout', async () => {
  const [, far] = await streamPair()
  await respond(far, CALL, () => 'unreachable')
  expect(far.status).toBe('aborted')
})

it('a stream that the caller leaves open after the response is reset after the timeout', async () => {
  const [, far] = await streamPair()
  await closedByPeer(far, 10)
  expect(far.status).toBe('aborted')
})

it('the caller of a long-running RPC gets an error without waiting for its timeout if the handler throws', async () => {
  const [near, far] = await streamPair()
  const call = { ...CALL, timeoutMs: 600_000, keepaliveMs: 1_000 }
  const handler = handleDedicated(call, () => Promise.reject(new Error('the disk is gone')))
  if (!('protocol' in handler)) throw new Error('not a dedicated handler')
  await serveDedicated(
    { open: async () => near, handle: async (_protocol, _max, onStream) => onStream(nodeId('a'), far) },
    handler,
    () => true,
  )

  await expect(sendLongRequest(async () => near, call, null, NEVER_ABORTED)).rejects.toThrow()
  expect(far.status).toBe('aborted')
})

it('a peer RPC fails with MUSTER_E_BROKE_OFF if the member closes the stream without a response', async () => {
  const [near, far] = await streamPair()
  far.addEventListener('message', () => void far.close(), { once: true })
  const member = { id: nodeId('b'), name: 'rack-2' }
  await expect(
    callMember({ open: async () => near }, member, { about: 'logs' }, NEVER_ABORTED),
  ).rejects.toMatchObject({
    code: 'MUSTER_E_BROKE_OFF',
  })
})

it('a request returns its response even if its stream cannot be closed, and resets that stream', async () => {
  const [near, far] = await streamPair()
  const call = { ...CALL, timeoutMs: 120_000 }
  void respond(far, call, () => 'done')
  vi.spyOn(near, 'close').mockRejectedValue(new Error('the peer does not read'))

  expect(await sendRequest(async () => near, call, null)).toBe('done')
  expect(near.status).toBe('aborted')
})

it('a dedicated RPC dials a disconnected member, and fails if the member has not connected after 5 s', async () => {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  onTestFinished(() => void vi.useRealTimers())
  const rpc = startPeers({
    self: nodeId('a'),
    nodes: () => [],
    isMember: () => true,
    isServer: () => true,
    handlers: () => [],
    log: () => undefined,
  })
  const dial = vi.fn()
  await rpc.join({ dial, connected: () => [], streams: { open: vi.fn(), handle: vi.fn() } })

  const failure = rpc.send('b', CALL, null, NEVER_ABORTED).catch((error: Error) => error.message)
  await vi.advanceTimersByTimeAsync(5_200)
  expect(await failure).toBe('it is not connected')
  expect(dial).toHaveBeenCalledExactlyOnceWith('b', [])
})
