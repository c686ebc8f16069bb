import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { expect, it } from 'vitest'
import { checkListenAddresses } from '../../../../src/host/observe/preflight/listen-addresses.ts'

it('`doctor` reports another program on the port of the remote access, until that program stops', async () => {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const check = async () =>
    (await checkListenAddresses([], [{ key: 'remote.port', port, listen: ['127.0.0.1', '::1'] }])).problems

  expect(await check()).toMatchObject([
    { code: 'listen.port-taken', hint: expect.stringContaining('muster.remote.port') },
  ])
  await once(server.close(), 'close')
  expect(await check()).toEqual([])
})
