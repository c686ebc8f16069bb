import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import * as z from 'zod'
import { nodeId } from '../../../../src/core/base/ids.ts'
import { handleCall, peerCall } from '../../../../src/host/net/rpc/call.ts'
import { type Peers, startPeers } from '../../../../src/host/net/rpc/peers.ts'
import { PEER_CALLS } from '../../../../src/host/net/rpc/protocol.ts'
import { eventually } from '../../../eventually.ts'
import { node } from '../../api/fixtures.ts'
import { makePeers, type TestPeer, type TestPeers } from '../p2p/peers.ts'

const call = (about: string) =>
  peerCall({ about, request: z.object({ follow: z.boolean() }), item: z.unknown() })
const LOGS = call('logs')

type Answer = (request: { follow: boolean }, signal: AbortSignal) => AsyncIterable<unknown>

interface Machine {
  readonly peer: TestPeer
  readonly rpc: Peers
}

let peers: TestPeers
const members = new Set<string>()
const logged: string[] = []
const machines: Machine[] = []

beforeEach(() => {
  peers = makePeers()
})
afterEach(async () => {
  for (const { rpc } of machines.splice(0)) rpc.stop()
  await peers?.end()
  members.clear()
  logged.length = 0
})

/** Starts the next machine: rack-1, rack-2 and so on. `answer` handles its requests. */
async function machine(answer: Answer, answerMs = 60_000): Promise<Machine> {
  const others = [...machines]
  const peer = await peers.start({ peers: machines.map((other) => other.peer.address) })
  members.add(peer.id)
  const rpc = startPeers({
    self: peer.id,
    nodes: () => machines.map(({ peer: { id } }, index) => node(index, { id })),
    isMember: (id) => members.has(id),
    isServer: (id) => id === machines[0]?.peer.id,
    handlers: () => [
      handleCall(LOGS, answer),
      handleCall({ ...call('told'), isRoutine: true }, () => []),
      handleCall(call('support'), function* () {
        yield 'first'
        throw new Error('the disk is gone')
      }),
      handleCall({ ...call('secret'), isForServers: true }, () => ['key']),
    ],
    log: (_, event, { about, message }) => logged.push([event, about ?? message].join(' ').trim()),
    responseTimeoutMs: answerMs,
  })
  await rpc.join(peer.network)
  const made = { peer, rpc }
  machines.push(made)
  for (const other of others)
    await eventually(() => expect(other.peer.network.connected()).toContain(peer.id))
  return made
}

const replyWith = (...all: string[]): Answer =>
  async function* () {
    yield* all
  }

async function answered(from: Machine, to: string | null, asked = LOGS, follow = false): Promise<unknown[]> {
  const items: unknown[] = []
  for await (const item of await from.rpc.ask(to, asked, { follow }, new AbortController().signal))
    items.push(item)
  return items
}

describe('a peer RPC', () => {
  it('goes to the machine with the given name or ID, or to the local machine if no target is given', async () => {
    const one = await machine(replyWith('I am one'))
    const two = await machine(replyWith('I', 'am', 'two'))
    expect(await answered(one, 'rack-2')).toEqual(['I', 'am', 'two'])
    expect(await answered(one, two.peer.id)).toEqual(['I', 'am', 'two'])
    expect(await answered(one, null)).toEqual(['I am one'])
    await expect(answered(one, 'rack-9')).rejects.toMatchObject({ code: 'MUSTER_E_NO_NODE' })
  })

  it('delivers a 4 MB streamed response completely and in order', async () => {
    const long = Array.from({ length: 400 }, (_, n) => `${n} ${'x'.repeat(10_000)}`)
    const one = await machine(replyWith())
    await machine(replyWith(...long))
    expect(await answered(one, 'rack-2')).toEqual(long)
  })

  it('fails with an error that names the target machine if that machine is unreachable', async () => {
    const one = await machine(replyWith())
    const two = await machine(replyWith())
    await two.peer.network.stop()
    await eventually(() => expect(one.peer.network.connected()).not.toContain(two.peer.id))
    await expect(answered(one, 'rack-2')).rejects.toMatchObject({
      code: 'MUSTER_E_SILENT',
      message: expect.stringContaining('rack-2'),
    })
  })

  it('fails with MUSTER_E_NOT_SERVER if an agent calls a server-only method on another machine', async () => {
    const [server, agent] = [await machine(replyWith()), await machine(replyWith())]
    const secret = call('secret')
    expect(await answered(server, 'rack-2', secret)).toEqual(['key'])
    expect(await answered(agent, null, secret)).toEqual(['key'])
    await expect(answered(agent, 'rack-1', secret)).rejects.toMatchObject({ code: 'MUSTER_E_NOT_SERVER' })
  })

  it('fails with MUSTER_E_OLDER (the peer runs an older release) if the peer does not know the requested method', async () => {
    const one = await machine(replyWith())
    await machine(replyWith('something'))
    const later = call('weather')
    await expect(answered(one, 'rack-2', later)).rejects.toMatchObject({
      code: 'MUSTER_E_OLDER',
      message: expect.stringContaining('rack-2'),
    })
  })

  it('is aborted if the calling machine is removed from the cluster, and that machine’s later calls get no answer', async () => {
    const one = await machine(replyWith())
    let isAsked = false
    await machine(async function* (_, signal) {
      isAsked = true
      yield 'first'
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
    })
    const seen: unknown[] = []
    const following = (async () => {
      const items = await one.rpc.ask('rack-2', LOGS, { follow: false }, new AbortController().signal)
      for await (const item of items) seen.push(item)
    })()
    following.catch(() => undefined)
    await eventually(() => expect(seen).toEqual(['first']))
    members.delete(one.peer.id)
    await expect(following).rejects.toMatchObject({
      code: 'MUSTER_E_BROKE_OFF',
      message: expect.stringContaining('rack-2'),
    })
    isAsked = false
    await expect(answered(one, 'rack-2')).rejects.toMatchObject({
      code: 'MUSTER_E_SILENT',
      message: expect.stringContaining('rack-2'),
    })
    expect(isAsked).toBe(false)
  })

  it('is cancelled on the remote machine when the client disconnects', async () => {
    const one = await machine(replyWith())
    let ended = false
    await machine(async function* (_, signal) {
      yield 'first'
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
      ended = true
    })
    const controller = new AbortController()
    for await (const item of await one.rpc.ask('rack-2', LOGS, { follow: false }, controller.signal)) {
      expect(item).toBe('first')
      controller.abort()
    }
    await eventually(() => expect(ended).toBe(true))
  })

  it('fails with MUSTER_E_BUSY if the calling machine exceeds its rate limit, while other machines still get answers', async () => {
    const one = await machine(replyWith())
    await machine(replyWith('two'))
    const three = await machine(replyWith())
    const refusals: unknown[] = []
    while (refusals.length === 0) {
      const some = await Promise.allSettled(Array.from({ length: 6 }, () => answered(one, 'rack-2')))
      refusals.push(...some.flatMap((each) => (each.status === 'rejected' ? [each.reason] : [])))
    }
    expect(refusals[0]).toMatchObject({ code: 'MUSTER_E_BUSY', message: expect.stringContaining('rack-2') })
    await Promise.allSettled(Array.from({ length: 6 }, () => answered(one, 'rack-2')))
    expect(logged.filter((line) => line === 'inquiry.refused')).toHaveLength(1)
    expect(await answered(three, 'rack-2')).toEqual(['two'])
  })

  it('is logged only on failure if the daemon, not a user, made the call', async () => {
    const one = await machine(replyWith())
    await machine(replyWith())
    await answered(one, 'rack-2', call('told'))
    expect(logged).toEqual([])
    await expect(answered(one, 'rack-2', call('support'))).rejects.toThrow('failed to handle')
    expect(logged).toEqual(['inquiry.answered support', 'inquiry.failed the disk is gone'])
  })

  it('is aborted if its response exceeds the time limit, unless the caller asked to follow a log', async () => {
    const one = await machine(replyWith())
    const [following, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    await machine(async function* () {
      yield 'first'
      following.resolve()
      await released.promise
      yield 'last'
    }, 100)
    const followed = answered(one, 'rack-2', LOGS, true)
    await following.promise
    // The second call starts later, so its timeout proves that the first call has outlasted the time limit.
    await expect(answered(one, 'rack-2')).rejects.toMatchObject({
      code: 'MUSTER_E_BROKE_OFF',
      message: expect.stringContaining('rack-2'),
    })
    released.resolve()
    expect(await followed).toEqual(['first', 'last'])
  })

  it('has its stream closed if the request is malformed, and the same caller’s next RPC still succeeds', async () => {
    const one = await machine(replyWith('one'))
    const two = await machine(replyWith())
    for (const bytes of [Buffer.from([5, 1, 2, 3, 4, 5]), Buffer.alloc(100_000, 0xff), Buffer.from([0])]) {
      const stream = await two.peer.network.streams.open(
        nodeId(one.peer.id),
        PEER_CALLS.protocol,
        8,
        AbortSignal.timeout(10_000),
      )
      const closed = new Promise((resolve) => stream.addEventListener('close', resolve))
      stream.send(bytes)
      await stream.close()
      await closed
    }
    expect(await answered(two, 'rack-1')).toEqual(['one'])
  })
})
