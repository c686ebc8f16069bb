/** Tails the daemons' logs, by complete lines. */
import { closeSync, openSync, readSync } from 'node:fs'
import type { LabHost } from '../machines/host.ts'
import type { LoggedEvent } from './rule-checker.ts'

/** The size of each read from the log file. */
const CHUNK_BYTES = 256 * 1024

export class LogTail {
  readonly #host: LabHost
  #offset = 0
  #rest = Buffer.alloc(0)

  constructor(host: LabHost) {
    this.#host = host
  }

  readNewEvents(): LoggedEvent[] {
    const found: LoggedEvent[] = []
    for (;;) {
      const chunk = this.#read()
      if (chunk.length === 0) return found
      const text = Buffer.concat([this.#rest, chunk])
      const end = text.lastIndexOf('\n') + 1
      this.#rest = text.subarray(end)
      for (const line of text.subarray(0, end).toString('utf8').split('\n')) {
        const parsed = parseLine(line)
        if (parsed !== null) found.push(parsed)
      }
    }
  }

  #read(): Buffer {
    let file: number
    try {
      file = openSync(this.#host.access.logFile, 'r')
    } catch {
      return Buffer.alloc(0)
    }
    try {
      const chunk = Buffer.alloc(CHUNK_BYTES)
      const length = readSync(file, chunk, 0, chunk.length, this.#offset)
      this.#offset += length
      return chunk.subarray(0, length)
    } finally {
      closeSync(file)
    }
  }
}

/** Parses a log event. Returns null for other programs' output, and for a line that SIGKILL truncated. */
function parseLine(line: string): LoggedEvent | null {
  if (!line.startsWith('{')) return null
  try {
    const value: unknown = JSON.parse(line)
    return isLogged(value) ? value : null
  } catch {
    return null
  }
}

const isLogged = (value: unknown): value is LoggedEvent =>
  typeof value === 'object' && value !== null && 'event' in value && typeof value.event === 'string'
