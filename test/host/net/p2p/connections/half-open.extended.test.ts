import { connect, createServer, type Socket } from 'node:net'
import { afterEach, expect, it, onTestFinished } from 'vitest'
import { listenOnLoopback } from '../../../../../lab/machines/free-port.ts'
import { nodeId } from '../../../../../src/core/base/ids.ts'
import { MESSAGE_PROTOCOL } from '../../../../../src/host/net/p2p/streams/messages.ts'
import { eventually } from '../../../../eventually.ts'
import { deliver } from '../deliver.ts'
import { bytes, makePeers } from '../peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

const BEHIND_ROUTER = '127.0.0.2'

/** Forwards a port. `fail` resets the client's connection, but leaves the server's side open and silent. */
async function startRouter(port: number): Promise<{ address: string; fail(): void }> {
  const pairs: { client: Socket; inner: Socket }[] = []
  const router = createServer((client) => {
    const inner = connect(port, BEHIND_ROUTER).on('error', () => undefined)
    client.on('error', () => undefined).pipe(inner, { end: false })
    inner.pipe(client)
    pairs.push({ client, inner })
  })
  const fail = (): void => {
    router.close()
    for (const { client } of pairs) client.destroy()
  }
  onTestFinished(() => {
    fail()
    for (const { inner } of pairs) inner.destroy()
  })
  return { address: `127.0.0.1:${await listenOnLoopback(router)}`, fail }
}

it('a machine replaces a half-open direct connection when the peer reconnects through a relay', async () => {
  const relay = await peers.start()
  const server = await peers.start({ listen: [`${BEHIND_ROUTER}:0`], peers: [relay.address] })
  const router = await startRouter(Number(server.address.split(':')[1]))
  const client = await peers.start({
    listen: [],
    peers: [router.address, relay.address],
    isClusterInternal: (ip) => ip === BEHIND_ROUTER,
  })
  await eventually(() => {
    expect(relay.network.connected()).toHaveLength(2)
    expect(server.network.routeTo(client.id)).toMatchObject({ via: null })
    expect(client.network.dialledAt(server.id)).not.toBeNull()
  })

  router.fail()
  // Without the probe, the idle connection would time out only after 150 s.
  await eventually(() => expect(server.network.routeTo(client.id)).toMatchObject({ via: relay.id }))
  expect(server.count('network.connection.silent')).toBeGreaterThan(0)
  await deliver(server, client, 'through the relay')
})

it('messages to a peer that rejects the message stream are dropped, and the connection stays open', async () => {
  const sender = await peers.start()
  const receiver = await peers.startRawPeer()
  await receiver.node.unhandle(MESSAGE_PROTOCOL)
  const id = nodeId(receiver.node.peerId.toString())
  await receiver.connect(sender)
  await eventually(() => expect(sender.network.connected()).toEqual([id]))

  for (const text of ['one', 'two']) sender.network.send(id, bytes(text))
  await eventually(() => expect(sender.count('network.queue.dropped')).toBe(2))
  expect(sender.network.connected()).toEqual([id])
})
