/** Converts between Node's Ed25519 keys and peer IDs. */
import { createPublicKey, type KeyObject } from 'node:crypto'
import { publicKeyFromRaw } from '@libp2p/crypto/keys'
import { peerIdFromPublicKey, peerIdFromString } from '@libp2p/peer-id'
import { type NodeId, nodeId } from '../../../core/base/ids.ts'

/** The length of an Ed25519 peer ID. Longer input is rejected early, because base58 decoding takes quadratic time. */
const PEER_ID_LENGTH_MAX = 52

export function peerIdFromKey(key: KeyObject): NodeId | null {
  if (key.asymmetricKeyType !== 'ed25519') return null
  const { x = '' } = (key.type === 'private' ? createPublicKey(key) : key).export({ format: 'jwk' })
  return nodeId(peerIdFromPublicKey(publicKeyFromRaw(Buffer.from(x, 'base64url'))).toString())
}

/** Extracts the public key from a peer ID. Returns null unless the ID is a canonically encoded Ed25519 ID. */
export function publicKeyFromNodeId(id: NodeId): KeyObject | null {
  if (id.length > PEER_ID_LENGTH_MAX) return null
  try {
    const peer = peerIdFromString(id)
    if (peer.type !== 'Ed25519' || peer.toString() !== id) return null
    const x = Buffer.from(peer.publicKey.raw).toString('base64url')
    return createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x }, format: 'jwk' })
  } catch {
    return null
  }
}
