import type { MessageStream } from '@libp2p/interface'
import { streamPair } from '@libp2p/utils'
import { multiaddr } from '@multiformats/multiaddr'
import { afterEach, expect, it, vi } from 'vitest'
import { createGatekeeper } from '../../../../../src/host/net/p2p/admission/connection-gater.ts'
import { Keyring } from '../../../../../src/host/net/p2p/admission/keyring.ts'
import { encryptWithToken } from '../../../../../src/host/net/p2p/admission/token-encryption.ts'
import { eventually } from '../../../../eventually.ts'
import { bytes, pskOf } from '../peers.ts'

const OUR_TOKEN = 7

afterEach(() => vi.restoreAllMocks())

/** Accepts three handshakes that break off after `durationMs`. Returns the log events and the problem codes. */
async function breakOffHandshakes(peerToken: number, durationMs: number) {
  let now = 0
  vi.spyOn(performance, 'now').mockImplementation(() => now)
  const events: string[] = []
  const gatekeeper = createGatekeeper({
    psk: pskOf(OUR_TOKEN),
    isMember: () => false,
    log: (_level, event) => events.push(event),
    count: () => undefined,
  })

  for (let i = 0; i < 3; i++) {
    const [outbound, inbound] = await streamPair()
    Object.assign(inbound, { remoteAddr: multiaddr('/ip4/192.0.2.1/tcp/7946') })
    const [dialler, listener]: MessageStream[] = await Promise.all([
      encryptWithToken(new Keyring(pskOf(peerToken)))().protect(outbound),
      gatekeeper.protector().protect(inbound),
    ])
    dialler?.send(bytes('\x13/multistream/1.0.0\n'))
    await eventually(() => expect(inbound.status !== 'open' || listener?.readBufferLength !== 0).toBe(true))

    now += durationMs
    inbound.abort(new Error('the handshake broke off'))
  }
  return { events, problems: gatekeeper.formerToken.problems(now, new Set()).map(({ code }) => code) }
}

it('a token holder whose handshakes time out is not logged as a stranger, and has not rejected this machine', async () => {
  expect(await breakOffHandshakes(OUR_TOKEN, 10_000)).toEqual({
    events: ['network.handshake.unfinished'],
    problems: [],
  })
})

it('a token holder that breaks off its handshakes at once has rejected this machine', async () => {
  expect((await breakOffHandshakes(OUR_TOKEN, 10)).problems).toEqual(['token.refused'])
})

it('a peer with another token is logged as a stranger', async () => {
  expect((await breakOffHandshakes(8, 10_000)).events).toEqual(['network.stranger'])
})
