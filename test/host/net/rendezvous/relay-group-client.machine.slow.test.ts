import { queryObjects } from 'node:v8'
import { expect, it, onTestFinished, vi } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import { makeToken } from '../../../../src/core/base/token.ts'
import { RELAY_CODEC, textSchema } from '../../../../src/host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../../../src/host/net/p2p/streams/typed-stream.ts'
import { eventually } from '../../../eventually.ts'
import { rendezvousWith } from './rendezvous-lab.ts'

const token = makeToken(new Uint8Array(32).fill(1), 3, 'shop-12', null)

it('a long-lived session between a machine and a rendezvous does not leak memory', async () => {
  let messages = 0
  const serverAddress = await rendezvousWith(async (stream) => {
    const frames = new TypedStream(stream, RELAY_CODEC)
    const signal = AbortSignal.timeout(300_000)
    for (; await frames.receive(textSchema, signal).catch(() => null); messages += 1)
      await frames.send('{"others":[]}')
  })
  vi.resetModules()
  vi.doMock('../../../../src/host/net/rendezvous/protocol.ts', async (original) => ({
    ...(await original<object>()),
    SESSION_KEEPALIVE_INTERVAL_MS: 1,
  }))
  const shortTimeouts = await import('../../../../src/host/net/rendezvous/relay-group-client.ts')
  vi.doUnmock('../../../../src/host/net/rendezvous/protocol.ts')
  // Discard the mocked modules, because other test files run in the same process.
  vi.resetModules()
  const network = { id: nodeId('one'), connected: () => [], upgradeStream: async () => undefined }
  const roomClient = new shortTimeouts.RelayGroupClient({ tokens: () => [token], network })
  onTestFinished(() => roomClient.stop())
  roomClient.joinAt([serverAddress])
  const promisesAfter = async (count: number): Promise<number> => {
    await eventually(() => expect(messages).toBeGreaterThan(count))
    return Number(queryObjects(Promise, { format: 'count' }))
  }
  const before = await promisesAfter(50)
  expect((await promisesAfter(250)) - before).toBeLessThan(100)
})
