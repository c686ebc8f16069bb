// @module-tag tinyproxy-bin

import { createServer } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { testRendezvous } from '../../../../src/host/net/rendezvous/dht-visit.ts'
import { behindFirewall, listen, PROXY_SOURCE, startTinyproxy } from '../../base/outbound/tinyproxy.ts'
import { addressOf, makeRendezvousServers, PROTOCOL } from './rendezvous-lab.ts'

it('a machine connects to a rendezvous through HTTPS_PROXY only if the direct connection fails', async () => {
  const lab = makeRendezvousServers()
  onTestFinished(lab.end)
  const port = await freePort()
  const address = addressOf(await lab.open(`127.0.0.1:${port}`))
  const contact = (at: number, HTTPS_PROXY: string) =>
    testRendezvous([address.replace(`/${port}/`, `/${at}/`)], PROTOCOL, { HTTPS_PROXY })
  const [proxy, dead, blocked] = [
    await startTinyproxy(),
    `127.0.0.1:${await freePort()}`,
    await behindFirewall(port),
  ]
  expect(await contact(port, dead)).toMatchObject([{ failure: null }])
  expect(await contact(blocked, proxy)).toMatchObject([{ failure: null, canRelay: true }])
  expect(await contact(blocked, dead)).toMatchObject([
    { failure: `cannot connect to the proxy ${dead} (HTTPS_PROXY): connection refused` },
  ])
})

it('a tunnel through HTTPS_PROXY is closed if the server behind it is not a libp2p server', async () => {
  const closed = Promise.withResolvers<void>()
  const port = await listen(
    createServer((client) => {
      client.on('error', () => undefined).resume()
      if (client.remoteAddress !== PROXY_SOURCE) return void client.destroy()
      client.on('close', closed.resolve).write('HTTP/1.1 400 Bad Request\r\n'.repeat(100))
    }),
  )
  const address = `/ip4/127.0.0.1/tcp/${port}/p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN`

  const [status] = await testRendezvous([address], PROTOCOL, { HTTPS_PROXY: await startTinyproxy() })
  expect(status).toMatchObject({ failure: expect.any(String), canRelay: false })
  await closed.promise
})
