/**
 * Tests, on real peers, the RPCs that have their own libp2p protocol. test/releases covers compatibility with the
 * previous release.
 */

import { aborted } from 'node:util'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import * as z from 'zod'
import type { NodeId } from '../../../../src/core/base/ids.ts'
import { NoResetError } from '../../../../src/features/factory-reset/errors.ts'
import { resetCaller, resetHandlers } from '../../../../src/features/factory-reset/peer-call.ts'
import type { ShutdownReport } from '../../../../src/features/shutdown/core/stages.ts'
import { shutdownCaller, shutdownHandlers } from '../../../../src/features/shutdown/peer-call.ts'
import { jsonCodec } from '../../../../src/host/net/p2p/streams/typed-stream.ts'
import type { DedicatedCall } from '../../../../src/host/net/rpc/call.ts'
import { handleCall, handleDedicated, peerCall } from '../../../../src/host/net/rpc/call.ts'
import { startPeers } from '../../../../src/host/net/rpc/peers.ts'
import { PEER_CALLS } from '../../../../src/host/net/rpc/protocol.ts'
import { ORDER } from '../../../core/shutdown/fixtures.ts'
import { membersIn, node } from '../../api/fixtures.ts'
import { makePeers, type TestPeer, type TestPeers } from '../p2p/peers.ts'

const REPORT: ShutdownReport = { boot: 'boot 1', now: 5, stage: 'off', isServing: false, stays: null }
const MARK = '0badcafe'

const LOGS = peerCall({ about: 'logs', request: z.object({}), item: z.never() })
const LONG: DedicatedCall<null, string> = {
  protocol: '/test/long/1',
  codec: jsonCodec({ frameBytesMax: 1_024 }),
  request: z.null(),
  response: z.string(),
  streamsMax: 4,
  timeoutMs: 10_000,
  keepaliveMs: 1,
  isForServers: true,
}

let work: (signal: AbortSignal) => Promise<string>
let peers: TestPeers
let controller: AbortController
let members: { id: NodeId; name: string; role: 'server' | 'agent' }[]
let received: unknown[]
let resetError: Error | null

beforeEach(() => {
  peers = makePeers()
  controller = new AbortController()
  members = []
  received = []
  resetError = null
})
afterEach(async () => {
  controller?.abort()
  await peers?.end()
})

async function machine({ id, network }: TestPeer, role: 'server' | 'agent') {
  const member = { id, name: role, role }
  members.push(member)
  const log = (): void => undefined
  const plan = () => membersIn({ nodes: members.map((each, index) => node(index, each)) })
  const handlers = [
    ...shutdownHandlers((order, from) => {
      received.push({ order, from })
      return REPORT
    }),
    ...resetHandlers({ self: id, members: plan, log }, async (mark) => {
      if (resetError !== null) throw resetError
      received.push({ mark, at: role })
      return 'muster'
    }),
    handleCall(LOGS, (_, signal) => aborted(signal, signal).then(() => [])),
    handleDedicated(LONG, (_, signal) => work(signal)),
  ]
  const rpc = startPeers({
    self: id,
    nodes: plan,
    isMember: (caller) => members.some((each) => each.id === caller),
    isServer: (caller) => members.some((each) => each.id === caller && each.role === 'server'),
    handlers: () => handlers,
    log,
  })
  await rpc.join(network)
  return { ...member, ...rpc, shutdown: shutdownCaller(rpc), prepareReset: resetCaller(rpc), network }
}

async function pair() {
  const first = await peers.start({})
  const server = await machine(first, 'server')
  const agent = await machine(await peers.start({ peers: [first.address] }), 'agent')
  await expect.poll(() => server.network.connected()).toContain(agent.id)
  await expect.poll(() => agent.network.connected()).toContain(server.id)
  return { server, agent, signal: controller.signal }
}

it('RPCs to shut down or reset a machine succeed even while log streaming has exhausted the limit on RPC streams', async () => {
  const { server, agent, signal } = await pair()
  const follow = () => server.ask(agent.id, LOGS, {}, signal)
  for (let i = 0; i < PEER_CALLS.streamsMax; i++) await follow()
  await expect(follow()).rejects.toThrow()
  // Make more calls than the protocol has streams, to show that each stream is closed.
  for (let i = 0; i < 12; i++) expect(await server.shutdown(agent.id, ORDER, signal)).toEqual(REPORT)
  expect(await server.prepareReset(agent, MARK, signal)).toEqual({ ok: true, way: 'muster' })
})

it('a machine ignores shutdown and reset RPCs from a non-member', async () => {
  const { server, agent, signal } = await pair()
  members.shift()
  expect(await server.shutdown(agent.id, ORDER, signal)).toBeNull()
  expect(await server.prepareReset(agent, MARK, signal)).toMatchObject({
    message: expect.stringMatching(/^agent does not answer/),
    hint: expect.stringContaining('select the reset entry in its boot menu'),
  })
  expect(received).toEqual([])
})

describe('shutdown and reset RPCs', () => {
  it('are accepted from a server, but an agent’s request to reset a server is refused', async () => {
    const { server, agent, signal } = await pair()
    expect(await server.shutdown(agent.id, ORDER, signal)).toEqual(REPORT)
    for (const each of [agent, server])
      expect(await server.prepareReset(each, MARK, signal)).toEqual({ ok: true, way: 'muster' })
    expect(await agent.prepareReset(server, MARK, signal)).toMatchObject({
      message: expect.stringMatching(/only a server/),
    })
    expect(received).toEqual([
      { order: ORDER, from: server.id },
      { mark: MARK, at: 'agent' },
      { mark: MARK, at: 'server' },
    ])
  })

  it('return the target machine’s error message and hint if that machine cannot be reset', async () => {
    const { server, agent, signal } = await pair()
    resetError = new NoResetError('it cannot', 'its own hint')
    expect(await server.prepareReset(agent, null, signal)).toEqual({
      ok: false,
      message: 'agent: it cannot',
      hint: 'its own hint',
    })
    resetError = new Error('EIO')
    expect(await server.prepareReset(agent, MARK, signal)).toMatchObject({
      hint: expect.stringMatching(/`muster logs`/),
    })
  })
})

it('a server that calls a long-running RPC receives keepalives until the result arrives', async () => {
  const { server, agent, signal } = await pair()
  const result = Promise.withResolvers<string>()
  work = () => result.promise
  const decode = (bytes: Uint8Array): unknown => {
    if (received.push(Buffer.from(bytes).toString()) === 3) result.resolve('done')
    return LONG.codec.decode(bytes)
  }
  expect(await server.send(agent.id, { ...LONG, codec: { ...LONG.codec, decode } }, null, signal)).toBe(
    'done',
  )
  expect([...new Set(received)]).toEqual(['{"kind":"working"}', '"done"'])
  await expect(agent.send(server.id, LONG, null, signal)).rejects.toThrow()

  const started = Promise.withResolvers<AbortSignal>()
  work = (cancelled) => {
    started.resolve(cancelled)
    return aborted(cancelled, cancelled).then(() => 'cancelled')
  }
  const call = server.send(agent.id, LONG, null, signal)
  const cancelled = await started.promise
  controller.abort()
  await expect(call).rejects.toThrow()
  await expect.poll(() => cancelled.aborted).toBe(true)
})
