/** Derives read-only types from zod schemas. */
import type * as z from 'zod'

/** The output type of a zod schema, made deeply read-only. */
export type Inferred<Schema extends z.ZodType> = DeepReadonly<z.infer<Schema>>

export type DeepReadonly<T> = T extends string | number | boolean | null | undefined | Uint8Array
  ? T
  : { readonly [Key in keyof T]: DeepReadonly<T[Key]> }
