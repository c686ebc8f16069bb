/**
 * The network token: `muster1` + base58btc(version ‖ secret ‖ expect ‖ name ‖ pin ‖ network ID ‖ checksum),
 * where pin and network ID may be missing. Each derived key has its own label (HKDF-SHA-256, RFC 5869).
 */
import { hkdf } from '@noble/hashes/hkdf.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { bytesToHex, concatBytes, hexToBytes, utf8ToBytes } from '@noble/hashes/utils.js'
import { base58btc } from 'multiformats/bases/base58'
import { sameBytes } from './codec.ts'
import { HintedError } from './hinted-error.ts'
import { type Digest, digest, type NodeId } from './ids.ts'
import { EXPECT_MAX, NAME_PATTERN } from './record.ts'
import { Secret } from './secret.ts'

const TOKEN_PREFIX = 'muster1'
export const TOKEN_VERSION = 1
const SECRET_BYTES = 32
const PIN_BYTES = 32
const NETWORK_ID_BYTES = 32
const CHECKSUM_BYTES = 4
const RENDEZVOUS_NAME_BYTES = 16
const TOKEN_LENGTH_MAX = 512

export interface Token {
  readonly secret: Secret<Uint8Array>
  /**
   * How many machines to wait for before forming the cluster (1 to 512). Null if the token comes from another program.
   */
  readonly expect: number | null
  readonly network: string
  /** The ID of the only cluster that this token joins. Null if the token may form a new cluster. */
  readonly pin: Digest | null
  /** The original network ID, which a rotated token preserves. If null, the ID is derived from the secret. */
  readonly networkId: Digest | null
}

export type TokenIssue = 'not-a-token' | 'checksum' | 'truncated' | 'version' | 'expect' | 'network' | 'pin'

export class TokenError extends HintedError {
  override readonly name = 'TokenError'
  readonly issue: TokenIssue

  constructor(issue: TokenIssue, message: string, hint: string) {
    super('MUSTER_E_TOKEN', message, hint)
    this.issue = issue
  }
}

export function makeToken(
  secret: Uint8Array,
  expect: number | null,
  network: string,
  pin: Digest | null,
): Token {
  if (secret.length !== SECRET_BYTES) {
    throw new TokenError('truncated', 'the token’s secret must have 32 bytes', 'make a new token')
  }
  if (expect !== null && (!Number.isInteger(expect) || expect < 1 || expect > EXPECT_MAX)) {
    throw new TokenError(
      'expect',
      `the expected machine count is ${expect}, but must be from 1 to ${EXPECT_MAX}`,
      'give the number of machines that initially form the cluster',
    )
  }
  if (!NAME_PATTERN.test(network)) {
    throw new TokenError(
      'network',
      `${JSON.stringify(network)} is not a DNS label`,
      'use up to 63 characters from a-z, 0-9 and -, such as shop-12',
    )
  }

  return { secret: new Secret(secret), expect, network, pin, networkId: null }
}

/** Creates the new network token after a secret rotation. The token can join only the given cluster. */
export const rotatedToken = (
  { expect, network }: Pick<Token, 'expect' | 'network'>,
  secret: Uint8Array,
  genesis: Digest,
  networkId: Digest,
): Token => ({ ...makeToken(secret, expect, network, genesis), networkId })

/** Encodes a token as text. The result is secret, because anyone who has it can join the network. */
export function encodeToken(token: Token): string {
  const nameBytes = utf8ToBytes(token.network)
  const expect = token.expect ?? 0
  const body = concatBytes(
    Uint8Array.of(TOKEN_VERSION),
    token.secret.reveal(),
    Uint8Array.of(expect >> 8, expect & 0xff, nameBytes.length),
    nameBytes,
    hexToBytes(`${token.pin ?? ''}${token.networkId ?? ''}`),
  )

  return TOKEN_PREFIX + base58btc.baseEncode(concatBytes(body, computeChecksum(body)))
}

const computeChecksum = (body: Uint8Array): Uint8Array =>
  sha256(concatBytes(utf8ToBytes(TOKEN_PREFIX), body)).slice(0, CHECKSUM_BYTES)

export function parseToken(text: string): Token {
  const trimmed = text.trim()
  if (!trimmed.startsWith(TOKEN_PREFIX) || trimmed.length > TOKEN_LENGTH_MAX) {
    throw new TokenError(
      'not-a-token',
      `the token does not begin with ${TOKEN_PREFIX}`,
      'copy the token of the other machines; for a new network, create one with `muster token new`',
    )
  }
  if (trimmed === TOKEN_PREFIX) {
    throw new TokenError(
      'truncated',
      'the token is an abbreviated placeholder, as in examples',
      'use the token of the other machines; for a new network, create one with `muster token new --expect N --network NAME`',
    )
  }

  const bytes = decodeBase58(trimmed.slice(TOKEN_PREFIX.length))
  const body = bytes.subarray(0, Math.max(0, bytes.length - CHECKSUM_BYTES))
  if (!sameBytes(bytes.subarray(body.length), computeChecksum(body))) {
    throw new TokenError(
      'checksum',
      'the token’s checksum is wrong: a character is missing or mistyped',
      'copy the whole token again',
    )
  }

  return parseBody(body)
}

function decodeBase58(text: string): Uint8Array {
  try {
    return base58btc.baseDecode(text)
  } catch {
    throw new TokenError(
      'not-a-token',
      'the token contains an invalid character',
      'copy the token again, without spaces or quotes',
    )
  }
}

function parseBody(body: Uint8Array): Token {
  const version = body[0] ?? 0
  if (version !== TOKEN_VERSION) {
    throw new TokenError(
      'version',
      `the token’s version is ${version}, but this muster supports only version ${TOKEN_VERSION}`,
      'update muster to a version that supports this token',
    )
  }

  const secretEnd = 1 + SECRET_BYTES
  const nameLength = body[secretEnd + 2]
  if (nameLength === undefined) throw truncatedTokenError()
  const expect = (body[secretEnd] ?? 0) * 256 + (body[secretEnd + 1] ?? 0)
  const nameEnd = secretEnd + 3 + nameLength
  const optionalFields = body.subarray(nameEnd)
  if (
    body.length < nameEnd ||
    ![0, PIN_BYTES, PIN_BYTES + NETWORK_ID_BYTES].includes(optionalFields.length)
  ) {
    throw truncatedTokenError()
  }

  // Decoding as ASCII is enough, because a network name that is not a DNS label is rejected below.
  const network = String.fromCharCode(...body.subarray(secretEnd + 3, nameEnd))
  const pin = optionalFields.length === 0 ? null : digest(bytesToHex(optionalFields.subarray(0, PIN_BYTES)))
  const networkId =
    optionalFields.length <= PIN_BYTES ? null : digest(bytesToHex(optionalFields.subarray(PIN_BYTES)))

  const token = makeToken(body.slice(1, secretEnd), expect === 0 ? null : expect, network, pin)
  return { ...token, networkId }
}

const truncatedTokenError = (): TokenError =>
  new TokenError('truncated', 'the token ends too early', 'copy the whole token again')

export function pinToken(token: Token, genesis: string): Token {
  if (!/^[0-9a-f]{64}$/.test(genesis)) {
    throw new TokenError(
      'pin',
      'the cluster ID (genesis ID) must have 64 hexadecimal digits',
      'copy the cluster.id field from the output of `muster status --json`',
    )
  }

  return { ...token, pin: digest(genesis) }
}

/** Derives a muster token from the key material of an EdgeVPN token, as used by Kairos. */
export function tokenFromEdgeVpn(material: readonly string[], expect: number | null, network: string): Token {
  const secret = sha256(utf8ToBytes(JSON.stringify(['muster edgevpn token', ...material])))
  return makeToken(secret, expect, network, null)
}

/** Derives the encryption key of one backup from its salt. Anyone with the token can decrypt the backup. */
export const backupKey = ({ secret }: Token, salt: Uint8Array): Secret<Uint8Array> =>
  new Secret(hkdf(sha256, secret.reveal(), salt, utf8ToBytes('muster backup'), 32))

/** Derives the daily key under which machines find each other in a public DHT. It reveals no other day's key. */
export const rendezvousKey = ({ secret, network }: Token, day: number): Uint8Array =>
  hkdf(sha256, secret.reveal(), utf8ToBytes(network), utf8ToBytes(`muster rendezvous ${day}`), 32)

/** Derives the opaque name under which the network, or the given node in it, is known at a rendezvous server. */
export const rendezvousName = ({ secret, network }: Token, node: NodeId | null): string =>
  bytesToHex(
    hkdf(
      sha256,
      secret.reveal(),
      utf8ToBytes(network),
      utf8ToBytes(`muster rendezvous ${node === null ? 'table' : `seat ${node}`}`),
      RENDEZVOUS_NAME_BYTES,
    ),
  )

export interface TokenKeys {
  /** The 32-byte pre-shared key of the libp2p private network. */
  readonly psk: Secret<Uint8Array>
  /** The DNS-SD service type for mDNS discovery. It reveals nothing to anyone without the token. */
  readonly mdnsTag: string
  readonly networkId: Digest
}

/**
 * Derives the network's keys from the token's secret and network name. A token also specifies the cluster's initial
 * number of machines. That number does not affect the keys, so nodes whose tokens differ only in that number can still
 * connect and report the mismatch.
 */
export function deriveKeys(token: Token): TokenKeys {
  const derive = (label: string, length: number): Uint8Array =>
    hkdf(sha256, token.secret.reveal(), utf8ToBytes(token.network), utf8ToBytes(`muster ${label}`), length)

  return {
    psk: new Secret(derive('swarm psk', 32)),
    mdnsTag: `_m${bytesToHex(derive('mdns tag', 6))}._udp.local`,
    networkId: token.networkId ?? digest(bytesToHex(derive('network id', 32))),
  }
}

/** How many token rotations in a row a member can miss, and still connect with its old token. */
export const MISSED_ROTATIONS_MAX = 7
