/** Parses durations in command-line options. */

import { parseDurationMs } from '../../core/base/duration.ts'
import { UsageError } from '../framework/errors.ts'

/** The longest accepted duration. Anything over a week is probably a typo. */
const DURATION_MAX_MS = 7 * 24 * 3_600_000

export function parseDuration(text: string): number {
  const ms = parseDurationMs(text)
  if (ms !== null && ms > 0 && ms <= DURATION_MAX_MS) return ms
  throw new UsageError(
    `${JSON.stringify(text)} is not a duration${ms === null ? '' : ' from 1ms to a week'}`,
    'use numbers with the units ms, s, m, h or d, such as 90s, 5m or 1h30m',
  )
}
