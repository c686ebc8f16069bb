/** Parses the HTTP Retry-After header and formats its delay for messages. */

/** Converts a Retry-After value, which is a number of seconds or a date (RFC 9110, 10.2.3), to milliseconds. */
export function retryAfterMs(text: string | undefined, now: number): number | null {
  if (text === undefined) return null
  const delayMs = /^\d+$/.test(text) ? Number(text) * 1_000 : Date.parse(text) - now
  return Number.isNaN(delayMs) ? null : Math.max(0, delayMs)
}

export const retryAfterText = (delayMs: number | null): string =>
  delayMs === null ? '' : `, ask again in ${Math.ceil(delayMs / 60_000)} min`
