/**
 * Derives a signing key pair, called the site key, from a network token. Each server signs its own node ID with the
 * private key. A client that has only the public key (the site ID) can then verify that a server has the token.
 */
import { hkdfSync, type KeyObject, sign, verify } from 'node:crypto'
import type { NodeId } from '../../../core/base/ids.ts'
import { ed25519PrivateKey } from '../../state/identity/crypto.ts'
import { peerIdFromKey, publicKeyFromNodeId } from '../../state/identity/peer-id.ts'

/**
 * Derives the signing key with which servers prove that they know the network token. The input is the token's
 * pre-shared key, because machines keep that key even after the token is rotated.
 */
const deriveSiteKey = (psk: Uint8Array): KeyObject =>
  ed25519PrivateKey(new Uint8Array(hkdfSync('sha256', psk, '', 'muster site key', 32)))

const signedStatement = (server: NodeId): Buffer => Buffer.from(`muster site server ${server}`)

export const deriveSiteId = (psk: Uint8Array): NodeId => peerIdFromKey(deriveSiteKey(psk)) as NodeId

export const signSiteProof = (psk: Uint8Array, server: NodeId): string =>
  sign(null, signedStatement(server), deriveSiteKey(psk)).toString('base64')

export function isValidSiteProof(site: NodeId, server: NodeId, proof: string): boolean {
  const key = publicKeyFromNodeId(site)
  return key !== null && verify(null, signedStatement(server), key, Buffer.from(proof, 'base64'))
}
