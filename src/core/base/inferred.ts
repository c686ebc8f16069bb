import type * as z from 'zod'

/** The type of what a schema gives, read-only at every depth. */
export type Inferred<Schema extends z.ZodType> = DeepReadonly<z.infer<Schema>>

export type DeepReadonly<T> = T extends string | number | boolean | null | undefined | Uint8Array
  ? T
  : { readonly [Key in keyof T]: DeepReadonly<T[Key]> }
