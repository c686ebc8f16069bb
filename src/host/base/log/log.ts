/**
 * The daemon's log on stderr. Secrets have the type Secret and print as `[secret]`; in case somebody forgets
 * that, what looks like one is redacted too.
 */
import { pino } from 'pino'
import type { Inferred } from '../../../core/base/inferred.ts'
import { Secret } from '../../../core/base/secret.ts'
import type { LogFields } from '../../../core/events.ts'
import type { logEventSchema } from './log-event.ts'
import { fileBehind } from './output-log.ts'

export type LogLevel = 'debug' | 'info' | 'warn' | 'error'

/** What a part of the host gets to log with. It never throws. */
export type WriteLog = (level: LogLevel, event: string, fields: LogFields) => void

export type LogEvent = Inferred<typeof logEventSchema>

export interface LogOptions {
  readonly format: 'json' | 'text'
  readonly level: LogLevel
}

export interface Log {
  /** Never throws. */
  write(
    level: LogLevel,
    event: string,
    fields?: Readonly<Record<string, LogFields[string] | Secret<unknown>>>,
  ): void
  /** Events are redacted. */
  subscribe(listener: (event: LogEvent) => void): () => void
}

const LEVELS = ['debug', 'info', 'warn', 'error'] as const

/**
 * MUSTER_LOG: json, text, debug, info, warn, error, separated by commas. Unknown words must not stop a
 * daemon.
 */
export function logOptions(setting: string | undefined, isTerminal: boolean): LogOptions {
  const words = (setting ?? '').split(',').map((word) => word.trim().toLowerCase())
  const format = words.includes('json') ? 'json' : words.includes('text') || isTerminal ? 'text' : 'json'
  return { format, level: LEVELS.find((level) => words.includes(level)) ?? 'info' }
}

export function createLog(options: LogOptions, output: (line: string) => void = sinkTo(2)): Log {
  const sink = (line: string): void => output(escaped(line))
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

/**
 * Logged text must not control a terminal. JSON.stringify leaves DEL, U+0080 to U+009F and bidirectional
 * controls.
 */
const escaped = (line: string): string =>
  line.replace(/(?!\n$)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) =>
    character
      .split('')
      .map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
      .join(''),
  )

/** If stderr is a file, as under OpenRC, nobody else rotates it. */
const FILE_BYTES = 8 * 1024 * 1024
const LOOK_BYTES = 256 * 1024
/** While the disk is full. Further lines are dropped. */
const WAITING_BYTES = 256 * 1024

/** Synchronous: the last line before a crash is there. A closed stderr is ignored. */
export function sinkTo(descriptor: number): (line: string) => void {
  const destination = pino.destination({ dest: descriptor, sync: true, maxLength: WAITING_BYTES })
  destination.on('error', () => undefined)
  const file = fileBehind(descriptor)
  let unseen = LOOK_BYTES
  return (line) => {
    destination.write(line)
    unseen += line.length
    if (file === null || unseen < LOOK_BYTES) return
    unseen = 0
    try {
      file.rotate(FILE_BYTES)
    } catch {
      // The file was removed.
    }
  }
}

const HIDDEN = '[secret]'
const SECRET_NAME = /token|secret|passw|psk|private|seed|entropy/i
/** muster's tokens, swarm keys, PEM private keys. */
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

/** Quoted if it could be mistaken for another field. */
const fieldText = (value: LogFields[string]): string =>
  typeof value === 'string' && !/^[\p{L}\p{N}\p{P}\p{S}]+$/u.test(value)
    ? JSON.stringify(value)
    : String(value)
