/** Declares the API routes that each sealed setting has. No response contains a secret in clear text. */
import * as z from 'zod'
import type { Inferred } from '../../core/base/inferred.ts'
import { type SealedName, sealedChangeSchema } from '../../core/plan/sealed-settings.ts'
import { COMMAND_TIMEOUT_MS, get, post } from '../../host/api/route.ts'
import { buildOutcomeSchema } from '../../host/base/outcome.ts'

/** The parts of a setting that every key may see, such as the bucket's URL or the webhook's host. */
const summarySchema = z.record(z.string().max(32), z.string().max(2_048))
export type SettingSummary = Inferred<typeof summarySchema>

export const effectiveSettingSchema = z.object({
  /** `machine` is the machine's own configuration. `unknown` means that the machine has not answered. */
  source: z.enum(['cluster', 'machine', 'none', 'unknown']),
  value: summarySchema.nullable(),
})
export type EffectiveSetting = Inferred<typeof effectiveSettingSchema>

/** The handler validates the value, so that it can name the mistake without quoting a secret. */
const objectSchema = z.custom<object>((value) => typeof value === 'object')

const preparedSchema = z.object({
  before: summarySchema.nullable(),
  after: summarySchema.nullable(),
  isSame: z.boolean(),
  /** What the operator should know about the change, such as where older backups remain. */
  notes: z.array(z.string()),
  change: sealedChangeSchema,
})
export type PreparedSettingChange = z.infer<typeof preparedSchema>

/** The test has failed only because the receiver is busy. */
const busySchema = z.object({
  ok: z.literal(false),
  message: z.string(),
  hint: z.string(),
  retryAfterMs: z.number().min(0),
})

export const sealedRoutes = (name: SealedName) => ({
  /** Returns the cluster's setting, and the value in effect on each machine that uses the setting. */
  show: get(`/v1/settings/${name}`, 'read', {
    answer: buildOutcomeSchema(
      z.object({
        cluster: summarySchema.nullable(),
        machines: z.array(effectiveSettingSchema.extend({ name: z.string() })),
      }),
    ),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /**
   * Compares a value with the cluster's, tests it if asked, and encrypts it for the servers. A null value stands for
   * removing the setting. The cluster changes only when the client sends `change` as the command `sealed-setting`.
   */
  prepare: post(`/v1/settings/${name}`, 'prepare', {
    request: z.strictObject({ value: objectSchema.nullable(), test: z.boolean() }),
    answer: z.union([busySchema, buildOutcomeSchema(preparedSchema)]),
    needsServer: true,
  }),
})
