/** Exponential back-off: `minMs` after the first failure, twice as long after each further one, up to `maxMs`. */
export const backOffMs = (failures: number, minMs: number, maxMs = Infinity): number =>
  Math.min(minMs * 2 ** (failures - 1), maxMs)

/** The delay that follows `lastMs`, for callers that store the delay instead of counting failures. */
export const nextBackOffMs = (lastMs: number, maxMs: number): number => backOffMs(2, lastMs, maxMs)
