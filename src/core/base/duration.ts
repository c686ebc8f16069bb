/** Parses durations in Go syntax or plain English: 90s, 1.5h, 1h30m, 2 days. */

const UNITS: readonly (readonly [name: RegExp, ms: number])[] = [
  [/^ms$/i, 1],
  [/^(s|secs?|seconds?)$/i, 1_000],
  // Accept only a lower-case `m` for minutes, because a user who writes `1M` may mean one month.
  [/^m$/, 60_000],
  [/^(mins?|minutes?)$/i, 60_000],
  [/^(h|hrs?|hours?)$/i, 3_600_000],
  [/^(d|days?)$/i, 86_400_000],
  [/^(w|weeks?)$/i, 604_800_000],
]
const NUMBER_WITH_UNIT = /(\d{1,9}(?:\.\d{1,3})?) ?([a-z]{1,7}) ?/gi

/** @returns milliseconds, or null if the text is not a duration. A non-zero duration is never rounded to 0. */
export function parseDurationMs(text: string): number | null {
  if (text === '' || text.replace(NUMBER_WITH_UNIT, '') !== '') return null

  let totalMs = 0
  for (const [, count, unitName = ''] of text.matchAll(NUMBER_WITH_UNIT)) {
    const unit = UNITS.find(([pattern]) => pattern.test(unitName))
    if (unit === undefined) return null
    totalMs += Number(count) * unit[1]
  }

  return totalMs === 0 ? 0 : Math.max(1, Math.round(totalMs))
}
