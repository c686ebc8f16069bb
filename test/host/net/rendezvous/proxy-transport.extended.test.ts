// @module-tag tinyproxy-bin
import { expect, it, onTestFinished } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { testRendezvous } from '../../../../src/host/net/rendezvous/dht-visit.ts'
import { behindFirewall, startTinyproxy } from '../../base/outbound/tinyproxy.ts'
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
  expect(await contact(blocked, proxy)).toMatchObject([{ failure: null, relays: true }])
  expect(await contact(blocked, dead)).toMatchObject([
    { failure: `cannot connect to the proxy ${dead} (HTTPS_PROXY): connection refused` },
  ])
})
