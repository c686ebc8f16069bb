/** The core's deterministic crypto interface, implemented by host/state/identity/crypto.ts and the simulator. */
import type { Digest, NodeId } from './ids.ts'

export interface Crypto {
  /** Computes a SHA-256 hash. */
  hash(data: Statement | Uint8Array): Digest
  /** Signs with this node's Ed25519 key (RFC 8032). */
  sign(data: Statement | Uint8Array): Uint8Array
  /** Verifies a signature. Returns false for malformed input. */
  verify(signer: NodeId, data: Statement | Uint8Array, signature: Uint8Array): boolean
  /** Encrypts to the X25519 public key `sealKey`. Never reuse `entropy` (32 bytes) for another plaintext. */
  seal(sealKey: Uint8Array, context: string, plaintext: Uint8Array, entropy: Uint8Array): Uint8Array
  /**
   * Decrypts the output of `seal`. Returns null if it was encrypted for another node, or with another `context` label.
   */
  open(context: string, sealed: Uint8Array): Uint8Array | null
}

/** Data to sign or hash, with a label that keeps a signature from being valid for another purpose. */
export interface Statement {
  readonly label: string
  readonly parts: readonly unknown[]
}
