/** Keeps muster's most recent log events in memory. */
import type { Log, LogEvent } from '../../base/log/log.ts'
import { type LogLine, lineOfEvent } from './log-line.ts'
import { type LogReader, takeLast } from './log-reader.ts'

/** How many log events are kept in memory. That covers hours on an idle machine, in at most half a megabyte. */
const EVENTS_MAX = 1_000

export interface LogRingBuffer {
  /** Returns a reader for the log events in memory. It falls back to the `earlier` reader for older lines. */
  reader(earlier: Pick<LogReader, 'recent'> | null): LogReader
  stop(): void
}

export function startLogRingBuffer(log: Pick<Log, 'subscribe'>, capacity = EVENTS_MAX): LogRingBuffer {
  const events: LogEvent[] = []
  let totalCount = 0
  const stop = log.subscribe((event) => {
    events[totalCount % capacity] = event
    totalCount += 1
  })

  const linesSince = (firstIndex: number): LogLine[] =>
    Array.from(
      { length: Math.min(totalCount - firstIndex, capacity) },
      (_, offset) => events[(totalCount - 1 - offset) % capacity],
    )
      .reverse()
      .flatMap((event) => (event === undefined ? [] : [lineOfEvent(event)]))

  return {
    stop,
    reader: (earlier) => {
      let readCount = totalCount
      return {
        async recent({ lines, ...range }) {
          const isBufferEnough = earlier === null || Math.min(totalCount, capacity) >= lines
          const earlierLines = isBufferEnough ? [] : await earlier.recent({ lines, ...range })

          readCount = totalCount
          const bufferedLines = linesSince(0)
          const bufferStart = bufferedLines[0]?.at ?? null
          const older = earlierLines.filter(
            ({ at }) => at !== null && (bufferStart === null || at < bufferStart),
          )
          return takeLast([...older, ...bufferedLines], lines)
        },
        follow(onLine) {
          for (const line of linesSince(readCount)) onLine(line)
          return log.subscribe((event) => onLine(lineOfEvent(event)))
        },
      }
    },
  }
}
