/** Defines the election result stored in the DHT at `/muster/leader/<era>`. Signed votes prevent forgery. */
import * as z from 'zod'
import { decode, encode, statement } from '../base/codec.ts'
import type { Crypto, Statement } from '../base/crypto.ts'
import type { Digest, NodeId } from '../base/ids.ts'
import { digestSchema, nodeIdSchema, termSchema } from '../base/record.ts'
import { simpleConfig, voteOutcome } from '../plan/joint-config.ts'
import {
  findValidSigners,
  type GenerationRoot,
  planSignatureSchema,
  provenVoters,
  voterChangeSchema,
} from '../plan/plan.ts'

export const leaderRecordSchema = z.strictObject({
  /** The ID of the cluster generation. */
  era: digestSchema,
  term: termSchema,
  leader: nodeIdSchema,
  addresses: z.array(z.string().max(256)).max(32),
  votes: z.array(planSignatureSchema).min(1).max(16),
  chain: z.array(voterChangeSchema).max(256),
})
export type LeaderRecord = z.infer<typeof leaderRecordSchema>

const LEADER_RECORD_BYTES_MAX = 64 * 1024
const KEY_PREFIX = '/muster/leader/'

export const leaderRecordKey = (generationId: Digest): string => `${KEY_PREFIX}${generationId}`

/** The data that a vote signs. It omits the voter list, so that the vote stays valid when the voters change. */
export const voteStatement = (generationId: Digest, termOfVote: number, candidate: NodeId): Statement =>
  statement('vote', generationId, termOfVote, candidate)

export const encodeLeaderRecord = (record: LeaderRecord): Uint8Array => encode(record)

export function decodeLeaderRecord(bytes: Uint8Array): LeaderRecord | null {
  if (bytes.length > LEADER_RECORD_BYTES_MAX) return null
  try {
    const parsed = leaderRecordSchema.safeParse(decode(bytes))
    return parsed.success ? parsed.data : null
  } catch {
    return null
  }
}

export function verifyLeaderRecord(crypto: Crypto, root: GenerationRoot, record: LeaderRecord): boolean {
  if (record.era !== root.id) return false
  const voters = provenVoters(crypto, root, record.chain)
  if (voters === null) return false

  const vote = voteStatement(root.id, record.term, record.leader)
  return voteOutcome(simpleConfig(voters), findValidSigners(crypto, vote, voters, record.votes)) === 'won'
}

/** Returns the index of the encoded record with the highest term. The DHT uses it to choose among several records. */
export function newestLeaderRecord(values: readonly Uint8Array[]): number {
  let bestIndex = 0
  let bestTerm = -1
  values.forEach((value, i) => {
    const recordTerm = decodeLeaderRecord(value)?.term ?? -1
    if (recordTerm > bestTerm) {
      bestIndex = i
      bestTerm = recordTerm
    }
  })

  return bestIndex
}

/** Validates a leader record before the DHT stores it. Returns the error, or null if the record is acceptable. */
export function leaderRecordError(
  crypto: Crypto,
  knownRoot: GenerationRoot | null,
  key: string,
  value: Uint8Array,
): string | null {
  const record = decodeLeaderRecord(value)
  if (record === null) return 'not a leader record'
  if (key !== leaderRecordKey(record.era)) return 'key and record name different clusters'

  if (knownRoot === null || knownRoot.id !== record.era) return null
  return verifyLeaderRecord(crypto, knownRoot, record) ? null : 'votes do not prove the leader'
}
