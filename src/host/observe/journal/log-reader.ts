import { setImmediate as breathe } from 'node:timers/promises'
import type { LogLine } from './log-line.ts'

export interface LogRange {
  /** Milliseconds since 1970. */
  readonly since: number | null
  readonly lines: number
}

export interface LogReader {
  /** Oldest first. Some may be from before `since`. */
  recent(wanted: LogRange): Promise<readonly LogLine[]>
  follow(onLine: (line: LogLine) => void): () => void
}

export const lastOf = <T>(items: readonly T[], count: number): T[] =>
  items.slice(Math.max(0, items.length - count))

/** About a millisecond's work between turns of the event loop. */
export const SLICE = 32

export async function linesOf(
  texts: readonly string[],
  lineOf: (text: string) => LogLine | null,
): Promise<LogLine[]> {
  const lines: LogLine[] = []
  for (const [n, text] of texts.entries()) {
    if (n % SLICE === 0) await breathe()
    const line = lineOf(text)
    if (line !== null) lines.push(line)
  }
  return lines
}
