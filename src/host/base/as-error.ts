/** Converts a thrown value to an Error, because libraries may throw other values. */
export const asError = (error: unknown): Error => (error instanceof Error ? error : new Error(String(error)))

export const stackOf = (error: unknown): string =>
  error instanceof Error ? (error.stack ?? error.message) : String(error)
