/** Converts between Node's Ed25519 keys and peer IDs. */
import { createPublicKey, type KeyObject } from 'node:crypto'
import { publicKeyFromRaw } from '@libp2p/crypto/keys'
import { peerIdFromPublicKey, peerIdFromString } from '@libp2p/peer-id'
import { type NodeId, nodeId } from '../../../core/base/ids.ts'

/** An Ed25519 key's ID has 52 characters, and decoding takes quadratic time. */
const TEXT_MAX = 52

export function peerIdOf(key: KeyObject): NodeId | null {
  if (key.asymmetricKeyType !== 'ed25519') return null
  const { x = '' } = (key.type === 'private' ? createPublicKey(key) : key).export({ format: 'jwk' })
  return nodeId(peerIdFromPublicKey(publicKeyFromRaw(Buffer.from(x, 'base64url'))).toString())
}

/** Null also for a non-canonical spelling. */
export function publicKeyOf(id: NodeId): KeyObject | null {
  if (id.length > TEXT_MAX) return null
  try {
    const peer = peerIdFromString(id)
    if (peer.type !== 'Ed25519' || peer.toString() !== id) return null
    const x = Buffer.from(peer.publicKey.raw).toString('base64url')
    return createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x }, format: 'jwk' })
  } catch {
    return null
  }
}
