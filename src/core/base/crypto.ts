/** The core's cryptography, deterministic: host/state/identity/crypto.ts, or a symbolic one in the simulator. */
import type { Statement } from './codec.ts'
import type { Digest, NodeId } from './ids.ts'

export interface Crypto {
  /** SHA-256. */
  hash(said: Statement | Uint8Array): Digest
  /** Ed25519 (RFC 8032). */
  sign(said: Statement | Uint8Array): Uint8Array
  /** Malformed input gives false. */
  verify(signer: NodeId, said: Statement | Uint8Array, signature: Uint8Array): boolean
  /** For the holder of X25519 key `sealKey`. Never use `entropy` (32 bytes) for two plaintexts. */
  seal(sealKey: Uint8Array, context: string, plaintext: Uint8Array, entropy: Uint8Array): Uint8Array
  /** Null if not sealed for this node and context. */
  open(context: string, sealed: Uint8Array): Uint8Array | null
}
