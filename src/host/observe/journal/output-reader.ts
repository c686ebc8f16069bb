/** Tails a program's log file. Log rotation may copy the file to `.1` and truncate it at any time. */
import { open, stat } from 'node:fs/promises'
import { type LogLine, type LogSource, parseDistributionLogLine } from './log-line.ts'
import { type LogReader, parseLogLines, takeLast } from './log-reader.ts'

const READ_BYTES_MAX = 2 * 1024 * 1024
/** The interval for checking whether the log file has grown. Each check costs one system call. */
const POLL_INTERVAL_MS = 300
const LINE_FEED = 0x0a

export function outputReader(source: LogSource, path: string): LogReader {
  let offset: number | null = null

  const parseLines = (bytes: Buffer): Promise<LogLine[]> =>
    parseLogLines(bytes.toString('utf8').split('\n'), (text) =>
      text.trim() === '' ? null : parseDistributionLogLine(source, text, null),
    )

  const readFrom = async (file: string, from: number): Promise<{ lines: LogLine[]; end: number }> => {
    const size = await fileSize(file)
    const begin = Math.max(from, size - READ_BYTES_MAX)
    const bytes = await readRange(file, begin, size)

    const end = bytes.lastIndexOf(LINE_FEED) + 1
    // If only the tail of the new log data was read, drop its first line, which may be incomplete.
    const firstLineStart = begin === from ? 0 : bytes.indexOf(LINE_FEED) + 1
    return { lines: await parseLines(bytes.subarray(firstLineStart, end)), end: begin + end }
  }

  const readNewLines = async (): Promise<LogLine[]> => {
    const size = await fileSize(path)
    if (offset === null) offset = size
    if (size === offset) return []

    const { lines, end } = await readFrom(path, size < offset ? 0 : offset)
    offset = end
    return lines
  }

  return {
    async recent({ lines: maxLines }) {
      const { lines, end } = await readFrom(path, 0)
      offset = end
      const rotatedLines = lines.length >= maxLines ? [] : (await readFrom(`${path}.1`, 0)).lines
      return takeLast([...rotatedLines, ...lines], maxLines)
    },
    follow(onLine) {
      let isPolling = false

      const poll = async (): Promise<void> => {
        if (isPolling) return
        isPolling = true
        for (const line of await readNewLines().catch(() => [])) onLine(line)
        isPolling = false
      }

      void poll()
      const timer = setInterval(() => void poll(), POLL_INTERVAL_MS)
      return () => clearInterval(timer)
    },
  }
}

const fileSize = async (path: string): Promise<number> => (await stat(path).catch(() => null))?.size ?? 0

async function readRange(path: string, from: number, to: number): Promise<Buffer> {
  await using file = await open(path, 'r').catch(() => null)
  if (file === null) return Buffer.alloc(0)

  const bytes = Buffer.alloc(Math.max(0, to - from))
  const { bytesRead } = await file.read(bytes, 0, bytes.length, from)
  return bytes.subarray(0, bytesRead)
}
