/** Keeps muster's most recent log events in memory. */
import type { Log, LogEvent } from '../../base/log/log.ts'
import { type LogLine, lineOfEvent } from './log-line.ts'
import { type LogReader, lastOf } from './log-reader.ts'

/** How many log events are kept in memory. That covers hours on an idle machine, in at most half a megabyte. */
const EVENTS_MAX = 1_000

export interface LogRingBuffer {
  /** Returns a reader for the log events in memory. It falls back to the `earlier` reader for older lines. */
  reader(earlier: Pick<LogReader, 'recent'> | null): LogReader
  stop(): void
}

export function startLogRingBuffer(log: Pick<Log, 'subscribe'>, max = EVENTS_MAX): LogRingBuffer {
  const events: LogEvent[] = []
  let count = 0
  const stop = log.subscribe((event) => {
    events[count % max] = event
    count += 1
  })

  const since = (first: number): LogLine[] =>
    Array.from({ length: Math.min(count - first, max) }, (_, n) => events[(count - 1 - n) % max])
      .reverse()
      .flatMap((event) => (event === undefined ? [] : [lineOfEvent(event)]))

  return {
    stop,
    reader: (earlier) => {
      let read = count
      return {
        async recent({ lines, ...wanted }) {
          const isEnough = earlier === null || Math.min(count, max) >= lines
          const before = isEnough ? [] : await earlier.recent({ lines, ...wanted })
          read = count
          const kept = since(0)
          const begin = kept[0]?.at ?? null
          const older = before.filter(({ at }) => at !== null && (begin === null || at < begin))
          return lastOf([...older, ...kept], lines)
        },
        follow(onLine) {
          for (const line of since(read)) onLine(line)
          return log.subscribe((event) => onLine(lineOfEvent(event)))
        },
      }
    },
  }
}
