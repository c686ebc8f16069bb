import * as z from 'zod'

/** An answer that has these fields, or else tells a person why not. */
export const outcomeOf = <Shape extends z.ZodRawShape, Config extends z.core.$ZodObjectConfig>(
  fields: z.ZodObject<Shape, Config>,
) =>
  z.discriminatedUnion('ok', [
    fields.extend({ ok: z.literal(true) }),
    z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
  ])
