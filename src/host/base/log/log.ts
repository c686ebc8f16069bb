/**
 * Writes the daemon's log to stderr. Values of type Secret print as `[secret]`. As a safety net, plain strings that
 * look like secrets are redacted too.
 */

import { pino } from 'pino'
import type { Inferred } from '../../../core/base/inferred.ts'
import { escapeControls } from '../../../core/base/redact.ts'
import { Secret } from '../../../core/base/secret.ts'
import type { LogFields } from '../../../core/events.ts'
import type { logEventSchema } from './log-event.ts'
import { logFileOfDescriptor } from './output-log.ts'

export type LogLevel = 'debug' | 'info' | 'warn' | 'error'

/** The logging function that the daemon passes to its components. It never throws. */
export type WriteLog = (level: LogLevel, event: string, fields: LogFields) => void

export type LogEvent = Inferred<typeof logEventSchema>

export interface LogOptions {
  readonly format: 'json' | 'text'
  readonly level: LogLevel
}

export interface Log {
  /** Writes one log entry. Never throws. */
  write(
    level: LogLevel,
    event: string,
    fields?: Readonly<Record<string, LogFields[string] | Secret<unknown>>>,
  ): void
  /** Calls the listener with each new log entry, after redacting secrets. Returns an unsubscribe function. */
  subscribe(listener: (event: LogEvent) => void): () => void
}

const LEVELS = ['debug', 'info', 'warn', 'error'] as const

/** Parses MUSTER_LOG, a comma-separated format and level. Ignores unknown values so that the daemon still starts. */
export function parseLogOptions(setting: string | undefined, isTerminal: boolean): LogOptions {
  const options = (setting ?? '').split(',').map((option) => option.trim().toLowerCase())
  const isText = !options.includes('json') && (options.includes('text') || isTerminal)
  return {
    format: isText ? 'text' : 'json',
    level: LEVELS.find((level) => options.includes(level)) ?? 'info',
  }
}

export function createLog(options: LogOptions, output: (line: string) => void = createLogSink(2)): Log {
  const sink = (line: string): void => output(escapeControls(line))
  const listeners = new Set<(event: LogEvent) => void>()
  const minLevelIndex = LEVELS.indexOf(options.level)
  const jsonLogger = pino(
    {
      level: options.level,
      base: null,
      timestamp: false,
      formatters: { level: (label) => ({ level: label }) },
    },
    { write: sink },
  )

  return {
    write(level, event, fields = {}) {
      if (LEVELS.indexOf(level) < minLevelIndex) return

      const entry: LogEvent = { at: new Date().toISOString(), level, event, fields: withoutSecrets(fields) }
      if (options.format === 'json') jsonLogger[level]({ at: entry.at, event, ...entry.fields })
      else sink(formatTextLine(entry))

      for (const listener of listeners) listener(entry)
    },
    subscribe(listener) {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
  }
}

/** The size at which the daemon rotates its own log if stderr is a file, as under OpenRC. */
const ROTATE_AT_BYTES = 8 * 1024 * 1024
const SIZE_CHECK_INTERVAL_BYTES = 256 * 1024
/** How much log output is buffered while the disk is full. Further lines are dropped. */
const BUFFER_BYTES_MAX = 256 * 1024

/** Returns a synchronous writer, so that a crash loses no log lines. Write errors are ignored. */
export function createLogSink(descriptor: number): (line: string) => void {
  const destination = pino.destination({ dest: descriptor, sync: true, maxLength: BUFFER_BYTES_MAX })
  destination.on('error', () => undefined)

  const file = logFileOfDescriptor(descriptor)
  let uncheckedBytes = SIZE_CHECK_INTERVAL_BYTES

  return (line) => {
    destination.write(line)
    uncheckedBytes += line.length
    if (file === null || uncheckedBytes < SIZE_CHECK_INTERVAL_BYTES) return

    uncheckedBytes = 0
    try {
      file.rotate(ROTATE_AT_BYTES)
    } catch {
      // The log file cannot be truncated, for example because it is append-only. Logging must go on.
    }
  }
}

const REDACTED = '[secret]'
const SECRET_FIELD_NAME = /token|secret|passw|psk|private|seed|entropy/i
/** Matches network tokens, libp2p swarm keys and PEM private keys. */
const SECRET_VALUE =
  /muster1[1-9A-HJ-NP-Za-km-z]{20,}|\/key\/swarm\/psk\S*[\s\S]*|-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]*/g
const FIELD_LENGTH_MAX = 1_024

function withoutSecrets(fields: Readonly<Record<string, LogFields[string] | Secret<unknown>>>): LogFields {
  const safeFields: Record<string, LogFields[string]> = {}
  for (const [name, value] of Object.entries(fields)) {
    if (value instanceof Secret) safeFields[name] = REDACTED
    else if (typeof value !== 'string') safeFields[name] = value
    else if (SECRET_FIELD_NAME.test(name)) safeFields[name] = REDACTED
    else safeFields[name] = truncate(value.replace(SECRET_VALUE, REDACTED))
  }
  return safeFields
}

const truncate = (text: string): string =>
  text.length <= FIELD_LENGTH_MAX ? text : `${text.slice(0, FIELD_LENGTH_MAX)}…`

function formatTextLine(entry: LogEvent): string {
  const time = entry.at.slice(11, 23)
  const fields = Object.entries(entry.fields).map(([name, value]) => ` ${name}=${formatFieldValue(value)}`)
  return `${time} ${entry.level.padEnd(5)} ${entry.event}${fields.join('')}\n`
}

/** Formats a field's value, and quotes strings that are empty or contain spaces or control characters. */
const formatFieldValue = (value: LogFields[string]): string =>
  typeof value === 'string' && !/^[\p{L}\p{N}\p{P}\p{S}]+$/u.test(value)
    ? JSON.stringify(value)
    : String(value)
