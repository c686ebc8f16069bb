/** Defines node records: the signed self-descriptions that nodes exchange by gossip. */
import * as z from 'zod'
import { encode, statement } from './codec.ts'
import type { Crypto, Statement } from './crypto.ts'
import { digest, MAX_TERM, nodeId, term } from './ids.ts'

export const nodeIdSchema = z.string().min(1).max(128).transform(nodeId)
export const digestSchema = z
  .string()
  .regex(/^[0-9a-f]{64}$/)
  .transform(digest)
export const countSchema = z.number().int().min(0).max(MAX_TERM)
export const termSchema = countSchema.transform(term)
/** The upper limit of `expect`, the number of machines to wait for before forming a cluster. */
export const EXPECT_MAX = 512
export const expectSchema = z.number().int().min(1).max(EXPECT_MAX)
/**
 * The maximum number of initial members of a cluster. A token can specify up to EXPECT_MAX initial machines, and
 * bootstrap tolerates one extra machine.
 */
export const BOOTSTRAP_MEMBERS_MAX = EXPECT_MAX + 1

export const bytesSchema = (max: number) =>
  z.custom<Uint8Array>((value) => value instanceof Uint8Array && value.length <= max, 'bytes')

export const keySchema = z.custom<Uint8Array>(
  (value) => value instanceof Uint8Array && value.length === 32,
  '32 bytes',
)
export const signatureSchema = bytesSchema(128)

/** Matches a DNS label (RFC 1123), which Kubernetes and etcd require for names. */
export const NAME_PATTERN = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/

/** What a node states about itself when it asks to become a member: its name, public keys and resources. */
export const claimSchema = z.strictObject({
  name: z.string().regex(NAME_PATTERN),
  sealKey: keySchema,
  wireguardKey: keySchema,
  /** The node's LAN address. With `vpn.mode: none` this is also its address in the cluster. */
  lanAddress: z.union([z.ipv4(), z.ipv6(), z.null()]),
  /** Whether to choose this node as a server. With `never` it stays an agent even if all servers are lost. */
  serverPreference: z.enum(['prefer', 'neutral', 'avoid', 'never']),
  cpus: z.number().int().min(1).max(65_536),
  memoryMiB: z
    .number()
    .int()
    .min(1)
    .max(2 ** 40),
})
export type Claim = z.infer<typeof claimSchema>

export const levelSchema = z.number().int().min(1).max(1_000)

/** A node's gossip record. Never add a key, because all releases must be able to parse and verify records. */
export const recordSchema = z.strictObject({
  id: nodeIdSchema,
  /** The record's version. A record with a higher number replaces the stored one. */
  seq: countSchema,
  /** A random ID per daemon start. Two live sessions with the same node key indicate a cloned machine. */
  session: z.string().min(1).max(64),
  /** The network's ID. */
  network: digestSchema,
  expect: expectSchema,
  /** The ID of the node's cluster, or null if the node has no cluster yet. */
  genesis: digestSchema.nullable(),
  /** The ID of the only cluster that the node's token may join, or null if the token may also form a new cluster. */
  pin: digestSchema.nullable(),
  /** Whether the node has datastore files on its disk. */
  datastore: z.boolean(),
  /** Whether the node can take part in bootstrap (see `mayTakePartInBootstrap` in gossip.ts). */
  founding: z.boolean(),
  claim: claimSchema,
  /** The node's libp2p multiaddresses. */
  addresses: z.array(z.string().max(256)).max(32),
  /** The node's WireGuard endpoints, as `ip:port`. */
  endpoints: z.array(z.string().max(64)).max(16),
  version: z.string().max(64),
  /** The highest format level that the node supports (levels.ts). */
  rules: levelSchema,
})
export type NodeRecord = z.infer<typeof recordSchema>

export const signedRecordSchema = z.strictObject({ record: recordSchema, signature: signatureSchema })
export type SignedRecord = z.infer<typeof signedRecordSchema>

export const RECORD_BYTES_MAX = 8_192

const recordStatement = (record: NodeRecord): Statement => statement('record', record)

export function signRecord(crypto: Crypto, record: NodeRecord): SignedRecord {
  return { record, signature: crypto.sign(recordStatement(record)) }
}

export function verifyRecord(crypto: Crypto, signed: SignedRecord): boolean {
  const { record, signature } = signed
  return isWithinBounds(record) && crypto.verify(record.id, recordStatement(record), signature)
}

/** Checks a gossip record's size limit. A cheap upper bound avoids encoding most records. */
function isWithinBounds(record: NodeRecord): boolean {
  // One UTF-16 code unit takes at most three bytes in UTF-8.
  let maxBytes = 1_024 + 3 * (record.session.length + record.version.length)
  for (const text of record.addresses) maxBytes += 3 * text.length + 3
  for (const text of record.endpoints) maxBytes += 3 * text.length + 3
  return maxBytes <= RECORD_BYTES_MAX || encode(record).length <= RECORD_BYTES_MAX
}
