/**
 * Defines the cluster settings that are secret: the backup bucket, the webhook and the heartbeat URL (rule 27 of
 * docs/protocol.md). The plan contains a separately encrypted copy for each server, next to that server's copy of the
 * servers' shared secret. A server therefore gets the settings when it is promoted, and loses them when it is demoted
 * or removed.
 *
 * Encrypting the settings once with the shared secret would not be safe. A demoted server keeps receiving the plan, and
 * may still have that secret in its genesis, so it could decrypt them.
 */
import * as z from 'zod'
import type { Digest } from '../base/ids.ts'
import { FIELD_LEVELS } from '../base/levels.ts'
import { bytesSchema, digestSchema, nodeIdSchema } from '../base/record.ts'
import { sealedSecretSchema } from './genesis.ts'

export const SEALED_NAMES = ['bucket', 'webhook', 'heartbeat'] as const
export type SealedName = (typeof SEALED_NAMES)[number]

/** Returns the format level that a setting needs. */
export const levelOfSealed = (name: SealedName): number =>
  FIELD_LEVELS[name === 'heartbeat' ? 'plan.secrets.copies.heartbeat' : 'plan.secrets.copies']

/** The size limit of a setting's value. The copies for seven servers must fit into one API request. */
export const SEALED_VALUE_BYTES_MAX = 4_000
/** Encryption adds a public key and an authentication tag. */
const COPY_BYTES_MAX = SEALED_VALUE_BYTES_MAX + 48

/** `id` is random, and identifies one value of a setting without revealing anything about the value. */
const copySchema = z.strictObject({ id: digestSchema, sealed: bytesSchema(COPY_BYTES_MAX) })

export const serverSecretsSchema = sealedSecretSchema.extend({
  copies: z
    .strictObject({ bucket: copySchema, webhook: copySchema, heartbeat: copySchema })
    .partial()
    .optional(),
})
export type ServerSecrets = z.infer<typeof serverSecretsSchema>

const hexCopySchema = z
  .string()
  .max(2 * COPY_BYTES_MAX)
  .regex(/^(?:[0-9a-f]{2})+$/)

export const sealedChangeSchema = z.strictObject({
  name: z.enum(SEALED_NAMES),
  /** The ID of the value that the sender read, or null if there was none (rule 23 of docs/protocol.md). */
  replaces: digestSchema.nullable(),
  /** The new value, encrypted for each server and encoded in hexadecimal. Null removes the setting. */
  value: z
    .strictObject({
      id: digestSchema,
      copies: z.array(z.strictObject({ node: nodeIdSchema, sealed: hexCopySchema })).max(16),
    })
    .nullable(),
})
export type SealedChange = z.infer<typeof sealedChangeSchema>

/** Returns the ID of a setting's current value, or null if it is not set. All servers have the same value. */
export const sealedIdOf = (
  plan: { readonly secrets: readonly ServerSecrets[] },
  name: SealedName,
): Digest | null => plan.secrets[0]?.copies?.[name]?.id ?? null

/** Binds a copy to its setting and value, so that it cannot be passed off as another one. */
export const sealedContext = (name: SealedName, id: Digest): string => `setting ${name} ${id}`
