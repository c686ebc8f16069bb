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
import { fileBehind } from './output-log.ts'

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

/** Parses MUSTER_LOG, a comma-separated format and level. Ignores unknown words so that the daemon still starts. */
export function logOptions(setting: string | undefined, isTerminal: boolean): LogOptions {
  const words = (setting ?? '').split(',').map((word) => word.trim().toLowerCase())
  const isText = !words.includes('json') && (words.includes('text') || isTerminal)
  return { format: isText ? 'text' : 'json', level: LEVELS.find((level) => words.includes(level)) ?? 'info' }
}

export function createLog(options: LogOptions, output: (line: string) => void = sinkTo(2)): Log {
  const sink = (line: string): void => output(escapeControls(line))
  const listeners = new Set<(event: LogEvent) => void>()
  const least = LEVELS.indexOf(options.level)
  const json = pino(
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
      if (LEVELS.indexOf(level) < least) return
      const entry: LogEvent = { at: new Date().toISOString(), level, event, fields: withoutSecrets(fields) }
      if (options.format === 'json') json[level]({ at: entry.at, event, ...entry.fields })
      else sink(readable(entry))
      for (const listener of listeners) listener(entry)
    },
    subscribe(listener) {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
  }
}

/** The size at which the daemon rotates its own log if stderr is a file, as under OpenRC. */
const FILE_BYTES = 8 * 1024 * 1024
const SIZE_CHECK_BYTES = 256 * 1024
/** How much log output is buffered while the disk is full. Further lines are dropped. */
const BUFFER_BYTES = 256 * 1024

/** Returns a synchronous writer, so that a crash loses no log lines. Write errors are ignored. */
export function sinkTo(descriptor: number): (line: string) => void {
  const destination = pino.destination({ dest: descriptor, sync: true, maxLength: BUFFER_BYTES })
  destination.on('error', () => undefined)
  const file = fileBehind(descriptor)
  let uncheckedBytes = SIZE_CHECK_BYTES
  return (line) => {
    destination.write(line)
    uncheckedBytes += line.length
    if (file === null || uncheckedBytes < SIZE_CHECK_BYTES) return
    uncheckedBytes = 0
    try {
      file.rotate(FILE_BYTES)
    } catch {
      // The log file cannot be truncated, for example because it is append-only. Logging must go on.
    }
  }
}

const HIDDEN = '[secret]'
const SECRET_NAME = /token|secret|passw|psk|private|seed|entropy/i
/** Matches network tokens, libp2p swarm keys and PEM private keys. */
const SECRET_SHAPE =
  /muster1[1-9A-HJ-NP-Za-km-z]{20,}|\/key\/swarm\/psk\S*[\s\S]*|-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]*/g
const TEXT_MAX = 1_024

function withoutSecrets(fields: Readonly<Record<string, LogFields[string] | Secret<unknown>>>): LogFields {
  const shown: Record<string, LogFields[string]> = {}
  for (const [name, value] of Object.entries(fields)) {
    if (value instanceof Secret) shown[name] = HIDDEN
    else if (typeof value !== 'string') shown[name] = value
    else if (SECRET_NAME.test(name)) shown[name] = HIDDEN
    else shown[name] = clipped(value.replace(SECRET_SHAPE, HIDDEN))
  }
  return shown
}

const clipped = (text: string): string => (text.length <= TEXT_MAX ? text : `${text.slice(0, TEXT_MAX)}…`)

function readable(entry: LogEvent): string {
  const time = entry.at.slice(11, 23)
  const fields = Object.entries(entry.fields).map(([name, value]) => ` ${name}=${fieldText(value)}`)
  return `${time} ${entry.level.padEnd(5)} ${entry.event}${fields.join('')}\n`
}

/** Formats a field's value, and quotes strings that are empty or contain spaces or control characters. */
const fieldText = (value: LogFields[string]): string =>
  typeof value === 'string' && !/^[\p{L}\p{N}\p{P}\p{S}]+$/u.test(value)
    ? JSON.stringify(value)
    : String(value)
