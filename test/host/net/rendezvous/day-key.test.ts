import { generateKeyPair, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { expect, it } from 'vitest'
import { keyOfDay } from '../../../../src/host/net/rendezvous/rendezvous.ts'

it('a machine uses a different DHT peer ID each day, and never its real ID', async () => {
  const key = await generateKeyPair('Ed25519')
  const idOf = async (day: number): Promise<string> =>
    peerIdFromPrivateKey(await keyOfDay(privateKeyToProtobuf(key), day)).toString()
  const own = peerIdFromPrivateKey(key).toString()
  expect(new Set([own, await idOf(1), await idOf(2)]).size).toBe(3)
  expect(await idOf(2)).toBe(await idOf(2))
})
