/** Reads and follows the logs of systemd units through journalctl. */
import * as z from 'zod'
import { jsonOrNull } from '../../base/files/json.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import { textLines } from '../../base/files/text-lines.ts'
import type { LogEvent } from '../../base/log/log.ts'
import { runProgram, streamProgram } from '../../base/run-program.ts'
import { type LogLine, type LogSource, lineOfEvent, parseDistributionLogLine } from './log-line.ts'
import { type LogReader, parseLogLines } from './log-reader.ts'

/** The timeout for journalctl, long enough for slow SD cards. On a timeout, the partial output is used. */
const READ_TIMEOUT_MS = 15_000
/** The maximum size of journalctl's output in bytes. Each entry takes about 1 KiB. */
const READ_BYTES_MAX = 16 * 1024 * 1024

const entrySchema = z.object({
  /** journalctl prints a message that is not valid UTF-8 as an array of bytes. */
  MESSAGE: z.union([z.string(), z.array(z.number())]),
  __REALTIME_TIMESTAMP: z.string().regex(/^\d{1,18}$/),
  __CURSOR: z.string(),
})

const eventSchema = z
  .object({ at: z.string(), level: z.enum(['debug', 'info', 'warn', 'error']), event: z.string() })
  .catchall(z.union([z.string(), z.number(), z.boolean(), z.null()]))

export function currentSystemdUnit(env: Readonly<Record<string, string | undefined>>): string | null {
  if (env.JOURNAL_STREAM === undefined) return null
  return /\/([\w@.\\-]+\.service)$/m.exec(readTextOrNull('/proc/self/cgroup') ?? '')?.[1] ?? null
}

export function journalReader(source: LogSource, units: readonly string[]): LogReader {
  let cursor: string | null = null

  const buildJournalctlArgs = (extraArgs: readonly string[]): string[] => [
    ...units.map((unit) => `--unit=${unit}`),
    // Without --all, journalctl prints null for messages longer than 4 KiB.
    ...['--output=json', '--output-fields=MESSAGE', '--all', '--no-pager', '--quiet'],
    ...extraArgs,
  ]

  const parseLine = (text: string): LogLine | null => {
    const entry = entrySchema.safeParse(jsonOrNull(text))
    if (!entry.success) return null
    cursor = entry.data.__CURSOR
    return lineOfEntry(source, entry.data)
  }

  return {
    async recent({ since, lines }) {
      const sinceArgs = since === null ? [] : [`--since=@${Math.floor(since / 1_000)}`]
      // Read the journal in reverse. With --since, journalctl 252 otherwise returns the oldest lines, not the newest.
      const { stdout } = await runProgram(
        'journalctl',
        buildJournalctlArgs(['--reverse', `--lines=${lines}`, ...sinceArgs]),
        {
          timeoutMs: READ_TIMEOUT_MS,
          outputMax: READ_BYTES_MAX,
        },
      )
      return await parseLogLines(stdout.split('\n').reverse(), parseLine)
    },
    follow(onLine) {
      const startArg = cursor === null ? '--lines=0' : `--after-cursor=${cursor}`
      const journalctl = streamProgram('journalctl', buildJournalctlArgs(['--follow', startArg]))
      void (async () => {
        for await (const text of textLines(journalctl.output)) {
          const line = parseLine(text)
          if (line !== null) onLine(line)
        }
      })().catch(() => undefined)
      return journalctl.stop
    },
  }
}

function lineOfEntry(source: LogSource, entry: z.infer<typeof entrySchema>): LogLine {
  const { MESSAGE: raw, __REALTIME_TIMESTAMP: microseconds } = entry
  const message = typeof raw === 'string' ? raw : Buffer.from(raw).toString('utf8')
  const event = source === 'muster' ? parseLogEvent(message) : null
  if (event !== null) return lineOfEvent(event)
  return parseDistributionLogLine(source, message, new Date(Number(microseconds) / 1_000).toISOString())
}

/** Parses one of muster's JSON log events. Returns null for other lines, such as a child process's output. */
function parseLogEvent(message: string): LogEvent | null {
  const parsed = eventSchema.safeParse(message.startsWith('{') ? jsonOrNull(message) : null)
  if (!parsed.success) return null
  const { at, level, event, ...fields } = parsed.data
  return { at, level, event, fields }
}
