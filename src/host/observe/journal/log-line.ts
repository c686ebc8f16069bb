/** Converts muster's log events and other programs' output to a common log line format. */
import * as z from 'zod'
import type { LogEvent } from '../../base/log/log.ts'

export const LOG_SOURCES = ['muster', 'k3s', 'k0s', 'etcd'] as const
export type LogSource = (typeof LOG_SOURCES)[number]
export type DistributionLogSource = Exclude<LogSource, 'muster'>

/** The maximum number of lines in one query. */
export const LOG_LINES_MAX = 10_000
/** The maximum length of a log line. Longer lines, such as dumped documents, are truncated. */
const TEXT_LENGTH_MAX = 4_096
/**
 * Log lines are cut to this length before secrets are redacted, and to TEXT_LENGTH_MAX afterwards. This limit is
 * larger, because redaction can shorten a line.
 */
const RAW_LENGTH_MAX = 4 * TEXT_LENGTH_MAX

export const logLineSchema = z.object({
  /** The RFC 3339 timestamp from the clock of the machine that logged the line, or null if unknown. */
  at: z.string().max(64).nullable(),
  source: z.enum(LOG_SOURCES),
  level: z.enum(['debug', 'info', 'warn', 'error']).nullable(),
  /** The event name for muster's own log, or the whole line for another program's log. */
  text: z.string().max(TEXT_LENGTH_MAX + 1),
  fields: z.record(z.string(), z.union([z.string(), z.number(), z.boolean(), z.null()])),
})
export type LogLine = z.infer<typeof logLineSchema>

export const lineOfEvent = ({ at, level, event, fields }: LogEvent): LogLine => ({
  at,
  source: 'muster',
  level,
  text: event,
  fields,
})

export function parseDistributionLogLine(source: LogSource, text: string, at: string | null): LogLine {
  return {
    at: at ?? parseTimestamp(text),
    source,
    level: parseLevel(text),
    text: text.slice(0, RAW_LENGTH_MAX),
    fields: {},
  }
}

/** Truncates a long line. Call this after redaction, which would not recognise a truncated secret. */
export const truncateLogText = (text: string): string =>
  text.length <= TEXT_LENGTH_MAX ? text : `${text.slice(0, TEXT_LENGTH_MAX)}…`

/** Extracts a line's timestamp. logrus writes `time="…"`, and zap writes `"ts"` as a string or as Unix seconds. */
function parseTimestamp(text: string): string | null {
  const [, dateText, seconds] = /(?:\btime="|"ts":")([^"]{10,40})"|"ts":(\d{9,11}(?:\.\d+)?)/.exec(text) ?? []
  const timeMs = seconds === undefined ? Date.parse(dateText ?? '') : Number(seconds) * 1_000
  return Number.isFinite(timeMs) ? new Date(timeMs).toISOString() : null
}

const KLOG_LEVELS = { I: 'info', W: 'warn', E: 'error', F: 'error' } as const

function parseLevel(text: string): LogLine['level'] {
  const [, klogLetter] = /^([IWEF])\d{4} [\d:.]+ /.exec(text) ?? []
  if (klogLetter !== undefined) return KLOG_LEVELS[klogLetter as keyof typeof KLOG_LEVELS]

  const [, levelName = ''] = /(?:\blevel=|"level":")(\w+)/.exec(text) ?? []
  if (/^(error|fatal|panic|dpanic)$/.test(levelName)) return 'error'
  if (/^warn(ing)?$/.test(levelName)) return 'warn'
  return levelName === 'info' || levelName === 'debug' ? levelName : null
}
