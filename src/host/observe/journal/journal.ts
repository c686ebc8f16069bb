/** Reads, merges and redacts this machine's logs: those of muster, and those of k3s, k0s or etcd. */
import { setImmediate as breathe } from 'node:timers/promises'
import type { Log } from '../../base/log/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { journalReader } from './journald.ts'
import { clipped, type LogLine, type ProgramLogSource } from './log-line.ts'
import { type LogReader, lastOf, SLICE } from './log-reader.ts'
import { startLogRingBuffer } from './log-ring-buffer.ts'
import { outputReader } from './output-reader.ts'
import { Redactor } from './redactor.ts'

/** How many lines are buffered for a slow client that follows a log. The client is told how many more were dropped. */
const WAITING_MAX = 2_000

export interface ProgramLog {
  readonly source: ProgramLogSource
  readonly file: string
  /** The program's systemd units. Empty if the program does not log to the systemd journal. */
  readonly units: readonly string[]
}

export interface JournalQuery {
  readonly of: 'muster' | 'program' | 'all'
  readonly ageMs: number | null
  readonly lines: number
  readonly follow: boolean
}

export interface JournalOptions {
  readonly log: Pick<Log, 'subscribe'>
  /** muster's systemd unit, or null if muster does not log to the systemd journal. */
  readonly unit: string | null
  readonly program: () => ProgramLog | null
  readonly secrets: () => Promise<readonly string[]>
}

export interface Journal {
  read(query: JournalQuery, signal: AbortSignal): AsyncGenerator<LogLine, void, undefined>
  stop(): void
}

export function startJournal({ log, unit, program, secrets }: JournalOptions): Journal {
  const ring = startLogRingBuffer(log)
  /** Serialises log queries to limit their CPU and memory use. */
  const reads = new SerialQueue()

  const readersFor = (of: JournalQuery['of']): LogReader[] => {
    const running = of === 'muster' ? null : program()
    const own = of === 'program' ? [] : [ring.reader(unit === null ? null : journalReader('muster', [unit]))]
    if (running === null) return own
    const { source, file, units } = running
    return [...own, units.length === 0 ? outputReader(source, file) : journalReader(source, units)]
  }

  return {
    stop: ring.stop,
    async *read({ of, ageMs, lines, follow }, signal) {
      const redactor = new Redactor(await secrets())
      let count = 0

      const redact = async (line: LogLine): Promise<LogLine> => {
        count += 1
        if (count % SLICE === 0) await breathe()
        return {
          ...line,
          text: clipped(redactor.redactLine(line.source, line.text)),
          fields: redactor.redactAll(line.fields),
        }
      }

      const since = ageMs === null ? null : Date.now() - ageMs
      const readers = readersFor(of)
      const recent = reads.run(async () => {
        if (signal.aborted) return []
        const all = await Promise.all(readers.map((reader) => reader.recent({ since, lines })))
        return lastOf(mergeByTime(all, since), lines)
      })
      for (const line of await recent) yield await redact(line)
      if (follow) for await (const line of followed(readers, signal)) yield await redact(line)
    },
  }
}

/** Merges logs by timestamp. A line without a timestamp stays after the line that precedes it. */
function mergeByTime(all: readonly (readonly LogLine[])[], since: number | null): LogLine[] {
  const from = since === null ? '' : new Date(since).toISOString()
  return all
    .flatMap((lines) => {
      let last = ''
      return lines.map((line) => {
        last = line.at ?? last
        return { at: last, line }
      })
    })
    .filter(({ at }) => at >= from)
    .sort((a, b) => (a.at < b.at ? -1 : a.at > b.at ? 1 : 0))
    .map(({ line }) => line)
}

async function* followed(readers: readonly LogReader[], signal: AbortSignal): AsyncGenerator<LogLine> {
  const waiting: LogLine[] = []
  let missed = 0
  let wake = (): void => undefined
  const ends = readers.map((reader) =>
    reader.follow((line) => {
      if (waiting.length < WAITING_MAX) waiting.push(line)
      else missed += 1
      wake()
    }),
  )
  const leave = (): void => wake()
  signal.addEventListener('abort', leave)
  try {
    while (!signal.aborted) {
      yield* waiting.splice(0)
      if (missed > 0) {
        // Reset the count first, because more lines may be dropped while the client reads this one.
        const fields = { lines: missed }
        missed = 0
        yield { at: null, source: 'muster', level: 'warn', text: 'log.missed', fields }
      }
      if (waiting.length > 0 || signal.aborted) continue
      await new Promise<void>((resolve) => {
        wake = resolve
      })
    }
  } finally {
    signal.removeEventListener('abort', leave)
    for (const end of ends) end()
  }
}
