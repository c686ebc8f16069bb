import * as z from 'zod'

/** Builds the schema of a result: either success with the given fields, or failure with a message and a hint. */
export const buildOutcomeSchema = <Shape extends z.ZodRawShape, Config extends z.core.$ZodObjectConfig>(
  fields: z.ZodObject<Shape, Config>,
) =>
  z.discriminatedUnion('ok', [
    fields.extend({ ok: z.literal(true) }),
    z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
  ])
