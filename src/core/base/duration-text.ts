/** Formats durations and ages for display. */

/** Formats a duration, rounded down: `0.4 s`, `42 s`, `7 min`, `3 h 12 min`, `5 days`. */
export function durationText(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1_000))
  if (seconds === 0 && ms >= 100) return `0.${Math.floor(ms / 100)} s`
  if (seconds < 120) return `${seconds} s`

  const minutes = Math.floor(seconds / 60)
  if (minutes < 120) return `${minutes} min`

  const hours = Math.floor(minutes / 60)
  if (hours < 48) return minutes % 60 === 0 ? `${hours} h` : `${hours} h ${minutes % 60} min`
  return `${Math.floor(hours / 24)} days`
}

/** Formats the age of a time from another machine's clock. A time in the future shows that the clocks differ. */
export const agoText = (ms: number): string =>
  ms < -60_000 ? `${durationText(-ms)} in the future (check the clocks)` : `${durationText(ms)} ago`

const SINCE_SUFFIX = / \(since (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)\)$/

/** Replaces a trailing "(since TIMESTAMP)" with the elapsed time, which is easier to read. */
export function waitingText(text: string, now: Date): string {
  return text.replace(SINCE_SUFFIX, (_, since: string) => `, for ${ageText(since, now)}`)
}

export function ageText(since: string, now: Date): string {
  const sinceMs = new Date(since).getTime()
  return Number.isNaN(sinceMs) ? since : durationText(now.getTime() - sinceMs)
}
