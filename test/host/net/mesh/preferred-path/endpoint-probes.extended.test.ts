import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { afterEach, expect, it, onTestFinished } from 'vitest'
import { freePort } from '../../../../../lab/machines/free-port.ts'
import {
  ENDPOINT_PROBE_REQUEST,
  EndpointProbes,
} from '../../../../../src/host/net/mesh/preferred-path/endpoint-probes.ts'
import { respond } from '../../../../../src/host/net/rpc/exchange.ts'
import { formatWireguardKey, wireguardKeys } from '../../../../../src/host/state/identity/wireguard-keys.ts'
import { eventually } from '../../../../eventually.ts'
import { makePeers } from '../../p2p/peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

/** Opens an endpoint on loopback. If it answers, it sends the header of a WireGuard handshake response. */
async function openEndpoint(answers: boolean): Promise<string> {
  const socket = createSocket('udp4').bind(0, '127.0.0.1')
  onTestFinished(() => void socket.close())
  socket.on('message', (initiation, { port, address }) => {
    const response = Buffer.concat([Buffer.of(2, 0, 0, 0, 0, 0, 0, 0), initiation.subarray(4, 8)])
    if (answers) socket.send(response, port, address)
  })
  await once(socket, 'listening')
  return `127.0.0.1:${socket.address().port}`
}

async function connectedPair() {
  const other = await peers.start()
  const own = await peers.start({ peers: [other.address] })
  await eventually(() => expect(own.network.connected()).toEqual([other.id]))

  const publicKey = formatWireguardKey(wireguardKeys(new Uint8Array(32).fill(1)).publicKey)
  const peer = { id: other.id, publicKey, address: '10.86.0.2', candidates: [] }
  const probes = new EndpointProbes(() => undefined)
  return { other, probe: (endpoints: string[]) => probes.firstAnswering(own.network, peer, endpoints) }
}

it('endpoint probes skip a closed port, a silent endpoint and a network that works in only one direction', async () => {
  const { other, probe } = await connectedPair()
  const closed = `127.0.0.1:${await freePort()}`
  const silent = await openEndpoint(false)
  const oneWay = await openEndpoint(true)
  const working = await openEndpoint(true)
  await other.network.streams.handle(ENDPOINT_PROBE_REQUEST.protocol, 8, (_, stream) => {
    void respond(stream, ENDPOINT_PROBE_REQUEST, ({ reached }) => ({
      key: '0'.repeat(64),
      isReachedBack: reached !== oneWay,
    }))
  })

  expect(await probe([closed, silent, oneWay, working])).toBe(working)
  expect(await probe([closed, oneWay])).toBeNull()
})

it('endpoint probes find nothing if the peer’s release does not support them', async () => {
  const { probe } = await connectedPair()
  expect(await probe([await openEndpoint(true)])).toBeNull()
})
