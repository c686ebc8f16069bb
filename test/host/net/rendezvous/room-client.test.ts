import { expect, it, onTestFinished, vi } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import { makeToken } from '../../../../src/core/base/token.ts'
import { RELAY_CODEC, textSchema } from '../../../../src/host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../../../src/host/net/p2p/streams/typed-stream.ts'
import { RoomClient } from '../../../../src/host/net/rendezvous/room-client.ts'
import { eventually } from '../../../eventually.ts'
import { makeRendezvousServers, rendezvousWith } from './rendezvous-lab.ts'

const token = makeToken(new Uint8Array(32).fill(1), 3, 'shop-12', null)

it('stopping the rendezvous client does not wait for the rendezvous to answer a pending request', async () => {
  const lab = makeRendezvousServers()
  onTestFinished(lab.end)
  let asked = 0
  const unresponsive = await rendezvousWith(() => {
    asked += 1
  })
  const meetSpy = vi.spyOn(RoomClient.prototype, 'meet')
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
  const roomClient = new RoomClient({ tokens: () => [token], network })
  onTestFinished(() => roomClient.stop())
  roomClient.joinAt([unresponsive])
  await eventually(() => expect(roomClient.isOpen).toBe(true))
  const beacon = vi.fn(async () => undefined)
  expect(await roomClient.ports({ beacon })).toEqual(new Map())
  expect(beacon).not.toHaveBeenCalled()
  expect(roomClient.isOpen).toBe(true)
})
