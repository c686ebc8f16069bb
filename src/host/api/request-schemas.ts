/** Schemas of API requests. The daemon need not load those of answers. */
import * as z from 'zod'
import { countSchema, digestSchema, nodeIdSchema } from '../../core/base/record.ts'
import type { Era } from '../../core/eras/era.ts'
import { commandSchema, type SignedCommand } from '../../core/plan/commands.ts'

export const imageWantedSchema = z.strictObject({
  source: z.string().min(1).max(1_024),
  architectures: z.array(z.string().min(1).max(32)).max(8).default([]),
  signature: z.string().max(1_024).nullable().default(null),
})

export const bundleWantedSchema = z.strictObject({
  path: z.string().regex(/^\//, 'must be an absolute path').max(4_096),
})

export const manifestTextSchema = z.strictObject({
  name: z.string().min(1).max(200),
  text: z.string().min(1),
})
export type ManifestText = Readonly<z.infer<typeof manifestTextSchema>>

export const fileWantedSchema = z.strictObject({
  name: z.string().min(1).max(200),
  sha256: z
    .string()
    .regex(/^[0-9a-f]{64}$/)
    .nullable(),
})

export const machineBodySchema = z.strictObject({})

export const signedJsonSchema = z.strictObject({
  operator: nodeIdSchema,
  index: countSchema,
  signature: z.base64().max(128),
})

const byShape = {
  /** No proof: whoever may open the socket can write anything. */
  who: z.string().min(1).max(64).default('somebody at the socket'),
  why: z.string().min(1).max(256).nullable().default(null),
  operator: signedJsonSchema.nullable().default(null),
  /** For commands that may arrive twice: a name, and the plan's index at the first try. */
  once: z
    .strictObject({ name: z.string().min(1).max(256), index: countSchema })
    .nullable()
    .default(null),
}
export const orderBodySchema = z.looseObject(byShape)

const processSchema = z
  .string()
  .regex(/^\d{1,10} \d{1,20}$/, 'must be the ID of a process and its start time')
export const errandBeginSchema = z.strictObject({
  attempt: countSchema,
  process: processSchema,
  reboots: z.boolean(),
})
export const errandCancelSchema = z.strictObject({ attempt: countSchema })
export const errandOverSchema = z.strictObject({
  process: processSchema,
  code: z.number().int().min(0).max(255),
})

export const ORDER_VERBS = commandSchema.options.map((option) => option.shape.verb.value)

export const signedOf = (signed: z.infer<typeof signedJsonSchema> | null): SignedCommand | null =>
  signed === null ? null : { ...signed, signature: new Uint8Array(Buffer.from(signed.signature, 'base64')) }

export const surveyBodySchema = z.strictObject({
  who: byShape.who,
  why: byShape.why,
  from: z.string().min(1).max(128).nullable().default(null),
})

export const recoverBodySchema = z.strictObject({
  era: digestSchema,
  operator: signedJsonSchema.omit({ index: true }).nullable().default(null),
})

export const eraSignatureOf = (signed: z.infer<typeof recoverBodySchema>['operator']): Era['operator'] =>
  signed === null ? null : { ...signed, signature: new Uint8Array(Buffer.from(signed.signature, 'base64')) }
