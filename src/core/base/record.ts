/** A node's record: what it says about itself, signed. */
import * as z from 'zod'
import { encode, type Statement, statement } from './codec.ts'
import type { Crypto } from './crypto.ts'
import { digest, MAX_TERM, nodeId, term } from './ids.ts'

export const nodeIdSchema = z.string().min(1).max(128).transform(nodeId)
export const digestSchema = z
  .string()
  .regex(/^[0-9a-f]{64}$/)
  .transform(digest)
export const countSchema = z.number().int().min(0).max(MAX_TERM)
export const termSchema = countSchema.transform(term)
export const EXPECT_MAX = 512
export const expectSchema = z.number().int().min(1).max(EXPECT_MAX)
/** One more than expected does no harm (genesis.ts, `slackOf`). */
export const FOUNDERS_MAX = EXPECT_MAX + 1
export const bytesSchema = (max: number) =>
  z.custom<Uint8Array>((value) => value instanceof Uint8Array && value.length <= max, 'bytes')
export const keySchema = z.custom<Uint8Array>(
  (value) => value instanceof Uint8Array && value.length === 32,
  '32 bytes',
)
export const signatureSchema = bytesSchema(128)

/** DNS label (RFC 1123), as Kubernetes and etcd want it. */
export const NAME_PATTERN = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/

export const claimSchema = z.strictObject({
  name: z.string().regex(NAME_PATTERN),
  sealKey: keySchema,
  wireguardKey: keySchema,
  /** With vpn.mode none also the node's address. */
  lanAddress: z.union([z.ipv4(), z.ipv6(), z.null()]),
  /** `never`: stays an agent, even if all servers are lost. */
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

/** Machines of all levels read and verify records, so these get no new key. */
export const recordSchema = z.strictObject({
  id: nodeIdSchema,
  seq: countSchema,
  /** New with each run: two with one key mean a cloned machine. */
  session: z.string().min(1).max(64),
  network: digestSchema,
  expect: expectSchema,
  genesis: digestSchema.nullable(),
  /** From the token. Such a node founds nothing. */
  pin: digestSchema.nullable(),
  /** A datastore's data is on the disk. */
  datastore: z.boolean(),
  /** It would promise in a founding (gossip.ts, `mayPromise`). */
  founding: z.boolean(),
  claim: claimSchema,
  /** libp2p. */
  addresses: z.array(z.string().max(256)).max(32),
  /** WireGuard, `ip:port`. */
  endpoints: z.array(z.string().max(64)).max(16),
  version: z.string().max(64),
  /** The highest format level that it knows (levels.ts). */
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

/** Most records are short enough without a look at their encoding. */
function isWithinBounds(record: NodeRecord): boolean {
  let most = 1_024 + 3 * (record.session.length + record.version.length)
  for (const text of record.addresses) most += 3 * text.length + 3
  for (const text of record.endpoints) most += 3 * text.length + 3
  return most <= RECORD_BYTES_MAX || encode(record).length <= RECORD_BYTES_MAX
}
