/** Stores the keys of old network tokens, so that members that were off during a rotation can still connect. */
import { join } from 'node:path'
import * as z from 'zod'
import { MISSED_ROTATIONS_MAX } from '../../../../core/base/token.ts'
import { writeDurably } from '../../../base/files/durable-file.ts'
import { readJsonFile } from '../../../base/files/json.ts'

const FILE_NAME = 'former-keys.json'
/** The number of old tokens' keys to keep. It is small, because an incoming connection may be tested against each. */
export const FORMER_KEYS_MAX = MISSED_ROTATIONS_MAX + 1

export interface NetworkKey {
  /** The secret 32-byte pre-shared key of the libp2p private network. */
  readonly psk: Uint8Array
  readonly mdnsTag: string
}

const storedKeysSchema = z.array(
  z.strictObject({
    psk: z.string().regex(/^[0-9a-f]{64}$/),
    mdnsTag: z.string().regex(/^_m[0-9a-f]{12}\._udp\.local$/),
  }),
)

/** Returns the stored keys, oldest first, or none if the file is missing or damaged. */
export function readFormerKeys(directory: string): NetworkKey[] {
  const storedKeys = readJsonFile(join(directory, FILE_NAME), storedKeysSchema) ?? []
  return storedKeys.map(({ psk, mdnsTag }) => ({ psk: Buffer.from(psk, 'hex'), mdnsTag }))
}

export async function saveFormerKeys(directory: string, keys: readonly NetworkKey[]): Promise<void> {
  const tagsByPsk = new Map(keys.map(({ psk, mdnsTag }) => [Buffer.from(psk).toString('hex'), mdnsTag]))
  const newestKeys = [...tagsByPsk].map(([psk, mdnsTag]) => ({ psk, mdnsTag })).slice(-FORMER_KEYS_MAX)
  await writeDurably(join(directory, FILE_NAME), JSON.stringify(newestKeys))
}
