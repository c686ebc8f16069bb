/** Uses real connections, because only yamux has a send window that a peer can leave full. */
import type { Stream } from '@libp2p/interface'
import { afterEach, expect, it, vi } from 'vitest'
import { RelayBudget } from '../../../../../src/host/net/p2p/relay/relay-budget.ts'
import { closeTogether, splice } from '../../../../../src/host/net/p2p/relay/splice.ts'
import {
  UnreachablePeerError,
  waitUntilWritable,
} from '../../../../../src/host/net/p2p/streams/backpressure.ts'
import { eventually } from '../../../../eventually.ts'
import { makePeers } from '../peers.ts'

const peers = makePeers()
afterEach(async () => {
  vi.useRealTimers()
  await peers.end()
})

const MORE_THAN_A_WINDOW = new Uint8Array(2 * 1024 * 1024)

async function openStream(): Promise<{ near: Stream; far: Stream }> {
  const receiver = await peers.start()
  const sender = await peers.start({ peers: [receiver.address] })
  const accepted = Promise.withResolvers<Stream>()
  await receiver.network.streams.handle('/test/1', 1, (_, stream) => accepted.resolve(stream))
  await eventually(() => expect(sender.network.connected()).toEqual([receiver.id]))

  const near = await sender.network.streams.open(receiver.id, '/test/1', 1, AbortSignal.timeout(60_000))
  return { near, far: await accepted.promise }
}

it('a write to a peer that has stopped reading fails after its timeout, or as soon as the stream is reset', async () => {
  const { near, far } = await openStream()
  far.pause()
  near.send(MORE_THAN_A_WINDOW)
  await expect(waitUntilWritable(near, 100)).rejects.toThrow(UnreachablePeerError)

  const waiting = waitUntilWritable(near, 600_000)
  far.abort(new Error('reset'))
  await expect(waiting).rejects.toThrow('stream closed')
})

it('a relay resets both streams if the receiver reads nothing for 30 s', async () => {
  const incoming = await openStream()
  const outgoing = await openStream()
  outgoing.far.pause()
  closeTogether(incoming.far, outgoing.near)
  splice(incoming.far, outgoing.near, new RelayBudget().share('a,b'))

  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  incoming.near.send(MORE_THAN_A_WINDOW)
  await eventually(() => expect(outgoing.near.writableNeedsDrain).toBe(true))
  await eventually(async () => {
    await vi.advanceTimersByTimeAsync(30_000)
    expect([incoming.far.status, outgoing.near.status]).toEqual(['aborted', 'aborted'])
  })
})

it('a relay forwards all data once a receiver that had stopped reading continues', async () => {
  const incoming = await openStream()
  const outgoing = await openStream()
  let receivedBytes = 0
  outgoing.far.addEventListener('message', ({ data }) => {
    receivedBytes += data.byteLength
  })
  outgoing.far.pause()
  splice(incoming.far, outgoing.near, new RelayBudget().share('a,b'))
  incoming.near.send(MORE_THAN_A_WINDOW)
  await eventually(() => expect(incoming.far.readStatus).toBe('paused'))

  outgoing.far.resume()
  await eventually(() => expect(receivedBytes).toBe(MORE_THAN_A_WINDOW.length))
})

it('a relay resets the sender’s stream if the receiver’s stream accepts no more data', async () => {
  const incoming = await openStream()
  const outgoing = await openStream()
  closeTogether(incoming.far, outgoing.near)
  splice(incoming.far, outgoing.near, new RelayBudget().share('a,b'))
  await outgoing.near.close()

  incoming.near.send(Uint8Array.of(1))
  await eventually(() => expect(incoming.near.status).toBe('reset'))
})
