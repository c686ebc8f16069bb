/** Returns the message of a thrown value, which need not be an Error. */
export const errorText = (error: unknown): string => (error instanceof Error ? error.message : String(error))

/** Returns the error's code, such as ENOENT, or null if it has none. */
export const errorCode = (error: unknown): string | null =>
  error instanceof Error && 'code' in error ? String(error.code) : null
