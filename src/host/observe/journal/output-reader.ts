/** Tails a program's log file. Log rotation may copy the file to `.1` and truncate it at any time. */
import { open, stat } from 'node:fs/promises'
import { type LogLine, type LogSource, lineOfProgram } from './log-line.ts'
import { type LogReader, lastOf, linesOf } from './log-reader.ts'

const READ_MAX = 2 * 1024 * 1024
/** The interval for checking whether the log file has grown. Each check costs one system call. */
const POLL_MS = 300
const LINE_FEED = 0x0a

export function outputReader(source: LogSource, path: string): LogReader {
  let at: number | null = null

  const linesIn = (bytes: Buffer): Promise<LogLine[]> =>
    linesOf(bytes.toString('utf8').split('\n'), (text) =>
      text.trim() === '' ? null : lineOfProgram(source, text, null),
    )

  const read = async (file: string, from: number): Promise<{ lines: LogLine[]; end: number }> => {
    const size = await sizeOf(file)
    const begin = Math.max(from, size - READ_MAX)
    const bytes = await bytesOf(file, begin, size)
    const end = bytes.lastIndexOf(LINE_FEED) + 1
    // If only the tail of the new log data was read, drop its first line, which may be incomplete.
    const first = begin === from ? 0 : bytes.indexOf(LINE_FEED) + 1
    return { lines: await linesIn(bytes.subarray(first, end)), end: begin + end }
  }

  const next = async (): Promise<LogLine[]> => {
    const size = await sizeOf(path)
    if (at === null) at = size
    if (size === at) return []
    const { lines, end } = await read(path, size < at ? 0 : at)
    at = end
    return lines
  }

  return {
    async recent({ lines: max }) {
      const { lines, end } = await read(path, 0)
      at = end
      const before = lines.length >= max ? [] : (await read(`${path}.1`, 0)).lines
      return lastOf([...before, ...lines], max)
    },
    follow(onLine) {
      let isPolling = false

      const poll = async (): Promise<void> => {
        if (isPolling) return
        isPolling = true
        for (const line of await next().catch(() => [])) onLine(line)
        isPolling = false
      }

      void poll()
      const timer = setInterval(() => void poll(), POLL_MS)
      return () => clearInterval(timer)
    },
  }
}

const sizeOf = async (path: string): Promise<number> => (await stat(path).catch(() => null))?.size ?? 0

async function bytesOf(path: string, from: number, to: number): Promise<Buffer> {
  await using file = await open(path, 'r').catch(() => null)
  if (file === null) return Buffer.alloc(0)
  const bytes = Buffer.alloc(Math.max(0, to - from))
  const { bytesRead } = await file.read(bytes, 0, bytes.length, from)
  return bytes.subarray(0, bytesRead)
}
