import { generateKeyPair } from '@libp2p/crypto/keys'
import { expect, it, onTestFinished, vi } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import { makeToken } from '../../../../src/core/base/token.ts'
import { RELAY_CODEC, textSchema } from '../../../../src/host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../../../src/host/net/p2p/streams/typed-stream.ts'
import { startPublicNode } from '../../../../src/host/net/rendezvous/public-node.ts'
import { RelayGroupClient } from '../../../../src/host/net/rendezvous/relay-group-client.ts'
import { eventually } from '../../../eventually.ts'
import { makeRendezvousServers, PROTOCOL, rendezvousWith } from './rendezvous-lab.ts'

const token = makeToken(new Uint8Array(32).fill(1), 3, 'shop-12', null)

it('stopping the rendezvous client does not wait for the rendezvous to answer a pending request', async () => {
  const lab = makeRendezvousServers()
  onTestFinished(lab.end)
  let asked = 0
  const unresponsive = await rendezvousWith(() => {
    asked += 1
  })
  const meetSpy = vi.spyOn(RelayGroupClient.prototype, 'connectToListed')
  onTestFinished(() => meetSpy.mockRestore())
  const { rendezvous } = await lab.machine(token, [unresponsive], { listen: [] })
  await eventually(() => expect(meetSpy).toHaveBeenCalled())
  await rendezvous.stop()
  // If `stop` had waited for the request to time out, the client would have sent a second request.
  expect(asked).toBe(1)
})

it('a machine stays connected to a rendezvous that does not support reporting public UDP ports', async () => {
  const unresponsive = await rendezvousWith(async (stream) => {
    const frames = new TypedStream(stream, RELAY_CODEC)
    const signal = AbortSignal.timeout(300_000)
    while (await frames.receive(textSchema, signal).catch(() => null)) await frames.send('{"others":[]}')
  })
  const network = { id: nodeId('one'), connected: () => [], upgradeStream: async () => undefined }
  const roomClient = new RelayGroupClient({ tokens: () => [token], network })
  onTestFinished(() => roomClient.stop())
  roomClient.joinAt([unresponsive])
  await eventually(() => expect(roomClient.isOpen).toBe(true))
  const beacon = vi.fn(async () => undefined)
  expect(await roomClient.ports({ setBeacon: beacon })).toEqual(new Map())
  expect(beacon).not.toHaveBeenCalled()
  expect(roomClient.isOpen).toBe(true)
})

it('a machine opens a new connection to a rendezvous after a session could not be started on the previous one', async () => {
  const server = await startPublicNode({
    privateKey: await generateKeyPair('Ed25519'),
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    dht: { protocol: PROTOCOL, clientMode: true },
  })
  onTestFinished(async () => server.stop())
  let connections = 0
  server.addEventListener('connection:open', () => {
    connections += 1
  })

  const network = { id: nodeId('one'), connected: () => [], upgradeStream: async () => undefined }
  const roomClient = new RelayGroupClient({ tokens: () => [token], network })
  onTestFinished(() => roomClient.stop())
  roomClient.joinAt(server.getMultiaddrs().map(String))
  await expect.poll(() => connections, { timeout: 30_000 }).toBeGreaterThan(1)
})

it('a machine replaces its session with a rendezvous that fails both a relay request and the next keepalive', async () => {
  let sessions = 0
  const address = await rendezvousWith(async (stream) => {
    const frames = new TypedStream(stream, RELAY_CODEC)
    await frames.receive(textSchema)
    await frames.send('{"others":[]}')
    sessions += 1
    stream.addEventListener('message', () => stream.abort(new Error('the session is unknown')))
  })
  const network = { id: nodeId('one'), connected: () => [], upgradeStream: async () => undefined }
  const roomClient = new RelayGroupClient({ tokens: () => [token], network })
  onTestFinished(() => roomClient.stop())
  roomClient.joinAt([address])
  await eventually(() => expect(sessions).toBe(1))

  await expect(roomClient.reach('two')).rejects.toThrow()
  // The regular keepalive would follow only after 25 s.
  await expect.poll(() => sessions, { timeout: 20_000 }).toBe(2)
})
