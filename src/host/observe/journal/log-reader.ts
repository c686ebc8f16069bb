/** Defines the interface and helpers that all log sources share. */
import { setImmediate as breathe } from 'node:timers/promises'
import type { LogLine } from './log-line.ts'

export interface LogRange {
  /** The start of the time range in Unix milliseconds, or null for no limit. */
  readonly since: number | null
  readonly lines: number
}

export interface LogReader {
  /** Returns the latest lines, oldest first. The result may include lines from before `since`. */
  recent(range: LogRange): Promise<readonly LogLine[]>
  follow(onLine: (line: LogLine) => void): () => void
}

export const takeLast = <T>(items: readonly T[], count: number): T[] =>
  items.slice(Math.max(0, items.length - count))

/** The number of lines to process before yielding to the event loop, which is about a millisecond of work. */
export const LINES_PER_YIELD = 32

export async function parseLogLines(
  texts: readonly string[],
  parseLine: (text: string) => LogLine | null,
): Promise<LogLine[]> {
  const lines: LogLine[] = []
  for (const [index, text] of texts.entries()) {
    if (index % LINES_PER_YIELD === 0) await breathe()
    const line = parseLine(text)
    if (line !== null) lines.push(line)
  }
  return lines
}
