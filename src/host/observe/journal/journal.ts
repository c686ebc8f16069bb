/** Reads, merges and redacts this machine's logs: those of muster, and those of k3s, k0s or etcd. */
import { setImmediate as breathe } from 'node:timers/promises'
import { compareText } from '../../../core/base/ids.ts'
import type { Log } from '../../base/log/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { journalReader } from './journald.ts'
import { type DistributionLogSource, type LogLine, truncateLogText } from './log-line.ts'
import { LINES_PER_YIELD, type LogReader, takeLast } from './log-reader.ts'
import { startLogRingBuffer } from './log-ring-buffer.ts'
import { outputReader } from './output-reader.ts'
import { Redactor } from './redactor.ts'

/** How many lines are buffered for a slow client that follows a log. The client is told how many more were dropped. */
const BUFFERED_LINES_MAX = 2_000

export interface DistributionLog {
  readonly source: DistributionLogSource
  readonly file: string
  /** The program's systemd units. Empty if the program does not log to the systemd journal. */
  readonly units: readonly string[]
}

export interface JournalQuery {
  /** Whose logs to read. `program` is k3s, k0s or etcd. */
  readonly of: 'muster' | 'program' | 'all'
  readonly ageMs: number | null
  readonly lines: number
  readonly follow: boolean
}

export interface JournalOptions {
  readonly log: Pick<Log, 'subscribe'>
  /** muster's systemd unit, or null if muster does not log to the systemd journal. */
  readonly unit: string | null
  readonly program: () => DistributionLog | null
  readonly secrets: () => Promise<readonly string[]>
}

export interface Journal {
  read(query: JournalQuery, signal: AbortSignal): AsyncGenerator<LogLine, void, undefined>
  stop(): void
}

export function startJournal({ log, unit, program, secrets }: JournalOptions): Journal {
  const ringBuffer = startLogRingBuffer(log)
  /** Serialises log queries to limit their CPU and memory use. */
  const readQueue = new SerialQueue()

  const createReaders = (selection: JournalQuery['of']): LogReader[] => {
    const programLog = selection === 'muster' ? null : program()
    const musterReaders =
      selection === 'program'
        ? []
        : [ringBuffer.reader(unit === null ? null : journalReader('muster', [unit]))]
    if (programLog === null) return musterReaders
    const { source, file, units } = programLog
    return [...musterReaders, units.length === 0 ? outputReader(source, file) : journalReader(source, units)]
  }

  return {
    stop: ringBuffer.stop,
    async *read({ of: selection, ageMs, lines, follow }, signal) {
      const redactor = new Redactor(await secrets())
      let lineCount = 0

      const redact = async (line: LogLine): Promise<LogLine> => {
        lineCount += 1
        if (lineCount % LINES_PER_YIELD === 0) await breathe()
        return {
          ...line,
          text: truncateLogText(redactor.redactLine(line.source, line.text)),
          fields: redactor.redactAll(line.fields),
        }
      }

      const since = ageMs === null ? null : Date.now() - ageMs
      const readers = createReaders(selection)
      const recent = readQueue.run(async () => {
        if (signal.aborted) return []
        const logs = await Promise.all(readers.map((reader) => reader.recent({ since, lines })))
        return takeLast(mergeByTime(logs, since), lines)
      })

      for (const line of await recent) yield await redact(line)
      if (follow) for await (const line of followLogs(readers, signal)) yield await redact(line)
    },
  }
}

/** Merges logs by timestamp. A line without a timestamp stays after the line that precedes it. */
function mergeByTime(logs: readonly (readonly LogLine[])[], since: number | null): LogLine[] {
  const earliest = since === null ? '' : new Date(since).toISOString()
  return logs
    .flatMap((lines) => {
      let lastTimestamp = ''
      return lines.map((line) => {
        lastTimestamp = line.at ?? lastTimestamp
        return { at: lastTimestamp, line }
      })
    })
    .filter(({ at }) => at >= earliest)
    .sort((a, b) => compareText(a.at, b.at))
    .map(({ line }) => line)
}

async function* followLogs(readers: readonly LogReader[], signal: AbortSignal): AsyncGenerator<LogLine> {
  const buffered: LogLine[] = []
  let droppedCount = 0
  let wake = (): void => undefined

  const unsubscribes = readers.map((reader) =>
    reader.follow((line) => {
      if (buffered.length < BUFFERED_LINES_MAX) buffered.push(line)
      else droppedCount += 1
      wake()
    }),
  )

  const onAbort = (): void => wake()
  signal.addEventListener('abort', onAbort)

  try {
    while (!signal.aborted) {
      yield* buffered.splice(0)
      if (droppedCount > 0) {
        // Reset the count first, because more lines may be dropped while the client reads this one.
        const fields = { lines: droppedCount }
        droppedCount = 0
        yield { at: null, source: 'muster', level: 'warn', text: 'log.missed', fields }
      }

      if (buffered.length > 0 || signal.aborted) continue
      await new Promise<void>((resolve) => {
        wake = resolve
      })
    }
  } finally {
    signal.removeEventListener('abort', onAbort)
    for (const unsubscribe of unsubscribes) unsubscribe()
  }
}
