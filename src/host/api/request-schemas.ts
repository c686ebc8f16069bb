/** Defines request schemas that several routes share, or that are too long to inline in routes.ts. */

import * as z from 'zod'
import { countSchema, nodeIdSchema } from '../../core/base/record.ts'
import { drainModeSchema } from '../../core/membership/drain-mode.ts'
import { basisSchema } from '../../core/plan/basis.ts'
import { type Command, commandSchema } from '../../core/plan/commands.ts'
import { LOG_LINES_MAX } from '../observe/journal/log-line.ts'
import type { CommandIssuer } from '../state/core-driver.ts'

export const pathSchema = z.strictObject({
  path: z.string().regex(/^\//, 'must be an absolute path').max(4_096),
})

export const processSchema = z
  .string()
  .regex(/^\d{1,10} \d{1,20}$/, 'must be the ID of a process and its start time')

export const issuerSchema = z.strictObject({
  /** The user name to record in the cluster's change history. It is not authenticated: the client can send any name. */
  who: z.string().min(1).max(64).default('somebody at the socket'),
  why: z.string().min(1).max(256).nullable().default(null),
})

const operatorSignatureSchema = z.strictObject({
  operator: nodeIdSchema,
  index: countSchema,
  signature: z
    .base64()
    .max(128)
    .transform((text): Uint8Array => new Uint8Array(Buffer.from(text, 'base64'))),
})
export const generationSignatureSchema = operatorSignatureSchema.omit({ index: true })

/**
 * `allowUnchecked` lets a machine leave the cluster, or a manifest change, even if a check for data loss was
 * inconclusive. `acceptDataLoss` lets a machine leave even if it has the only copy of some data.
 */
export const overrideSchema = z.strictObject({
  allowUnchecked: z.boolean().optional(),
  acceptDataLoss: z.boolean().optional(),
})

export const departureOptionsSchema = overrideSchema.extend({ drain: drainModeSchema.optional() })
export type DepartureOptions = z.infer<typeof departureOptionsSchema>
export type ApiIssuer = CommandIssuer & DepartureOptions

const commandRequestSchema = z.looseObject({
  ...issuerSchema.shape,
  ...departureOptionsSchema.shape,
  /** The values that the client read. The command is refused if they have changed since, as with HTTP's If-Match. */
  basis: basisSchema.optional(),
  /** True if `why` already names the changed settings, so that the history need not list them. */
  listsSettings: z.boolean().optional(),
  operator: operatorSignatureSchema.nullable().default(null),
  /** An idempotency key, so that a retried command runs only once. `index` is the plan version at the first try. */
  once: z
    .strictObject({ name: z.string().min(1).max(256), index: countSchema })
    .nullable()
    .default(null),
})

/** Builds the schema of a cluster command's request body: its arguments plus metadata, such as who sent it and why. */
export const buildCommandRequestSchema = (verb: Command['verb']) =>
  commandRequestSchema.transform(
    (
      {
        who,
        why,
        operator,
        once,
        basis,
        listsSettings,
        allowUnchecked,
        acceptDataLoss,
        drain,
        ...commandFields
      },
      context,
    ) => {
      const command = commandSchema.safeParse({ ...commandFields, verb })
      if (command.success) {
        return {
          command: command.data,
          who,
          why,
          operator,
          ...(basis && { basis }),
          ...(listsSettings && { listsSettings }),
          ...(once && { once }),
          ...(allowUnchecked && { allowUnchecked }),
          ...(acceptDataLoss && { acceptDataLoss }),
          ...(drain && { drain }),
        }
      }

      for (const { path, message } of command.error.issues) {
        context.addIssue({ code: 'custom', path, message })
      }
      return z.NEVER
    },
  )

const boundedInteger = (max: number) => z.coerce.number<number>().int().min(0).max(max)
const YEAR_MS = 366 * 24 * 3_600_000

export const nodeQuerySchema = z.object({ node: z.string().min(1).max(128).nullable().default(null) })
export const followQuerySchema = nodeQuerySchema.extend({ follow: z.literal('1').optional() })
export const logsQuerySchema = followQuerySchema.extend({
  of: z.enum(['muster', 'program', 'all']).default('muster'),
  /** The maximum age of the log lines, in milliseconds. */
  age: boundedInteger(YEAR_MS).nullable().default(null),
  lines: boundedInteger(LOG_LINES_MAX).default(LOG_LINES_MAX),
})
