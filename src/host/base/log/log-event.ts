/** Defines a daemon log entry. It is separate from log.ts so that the CLI can parse logs without loading pino. */
import * as z from 'zod'

export const logEventSchema = z.object({
  at: z.string(),
  level: z.enum(['debug', 'info', 'warn', 'error']),
  /** The stable name of the event, such as `plan.committed`. */
  event: z.string(),
  fields: z.record(z.string(), z.union([z.string(), z.number(), z.boolean(), z.null()])),
})
