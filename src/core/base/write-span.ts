/** Describes the period in which an app made the writes that a volume failover may have lost. */

import * as z from 'zod'
import type { Inferred } from './inferred.ts'

/** The last millisecond of the year 9999. */
const timeSchema = z.int().min(0).max(253_402_300_799_999)

/** Both times are Unix milliseconds on the standby's clock. */
export const writeSpanSchema = z.object({ from: timeSchema, to: timeSchema })
export type WriteSpan = Inferred<typeof writeSpanSchema>

/** The span is empty if the primary has sent its last writes before it shut down. */
export const isEmptySpan = ({ from, to }: WriteSpan): boolean => from === to

/** Returns a text such as "from 2026-12-20 09:32:01 to 09:32:34 UTC". Both times are rounded outwards. */
export function writeSpanText({ from, to }: WriteSpan): string {
  const [fromDay, fromTime] = new Date(from).toISOString().split(/[T.]/)
  const [toDay, toTime] = new Date(Math.ceil(to / 1_000) * 1_000).toISOString().split(/[T.]/)
  return `from ${fromDay} ${fromTime} to ${toDay === fromDay ? '' : `${toDay} `}${toTime} UTC`
}
