/** An entry of the daemon's log. It stands apart from log.ts, so that the command reads one without pino. */
import * as z from 'zod'

export const logEventSchema = z.object({
  at: z.string(),
  level: z.enum(['debug', 'info', 'warn', 'error']),
  /** Stable, such as `plan.committed`. */
  event: z.string(),
  fields: z.record(z.string(), z.union([z.string(), z.number(), z.boolean(), z.null()])),
})
