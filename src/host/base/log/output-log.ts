/** Reads and rotates the log file that receives a detached process's output. */
import {
  appendFileSync,
  constants,
  fstatSync,
  openSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { readPart } from '../files/file-part.ts'

/** The size at which a log file is rotated. One older file is kept. */
const LOG_MAX_BYTES = 4 * 1024 * 1024
/** How much of the end of a log is read to find out why a program exited. */
const LOG_TAIL_BYTES = 64 * 1024

export class OutputLog {
  readonly path: string

  constructor(path: string) {
    this.path = path
  }

  /** Opens the log for appending. The caller must close the descriptor. */
  open(): number {
    // Open with O_APPEND, because log rotation truncates the file while a child process writes to it. Otherwise the
    // child would continue at its old offset and leave a hole of zero bytes.
    return openSync(this.path, 'a', 0o600)
  }

  /** Returns the file size, which is the offset at which the output of the process's next run will begin. */
  size(): number {
    return statSync(this.path, { throwIfNoEntry: false })?.size ?? 0
  }

  /**
   * Copies the end of an oversized log to `PATH.1`, and truncates the log. Renaming would not work, because the child
   * process keeps the log open.
   */
  rotate(maxBytes = LOG_MAX_BYTES): void {
    const size = this.size()
    if (size <= maxBytes) return

    const rotatedPath = `${this.path}.1`
    try {
      // Delete the previous rotated file first to free disk space.
      rmSync(rotatedPath, { force: true })
      const start = Math.max(0, size - LOG_MAX_BYTES)
      const tailBytes = readPart(this.path, start)
      writeFileSync(rotatedPath, tailBytes, { mode: 0o600 })

      // The program may have logged more lines, such as a fatal error, while its log was copied to the rotated file.
      // Read those lines too before the log is truncated.
      const lateBytes = readPart(this.path, start + tailBytes.length)
      truncateSync(this.path)
      appendFileSync(rotatedPath, lateBytes)
      return
    } catch {
      // Copying the log to the rotated file failed. Truncate the log anyway, because it may be what filled the disk.
    }

    truncateSync(this.path)
  }

  /** Returns the end of the output that was written after `offset`, or after a rotation that has happened since. */
  tail(offset: number): string {
    const size = this.size()
    const start = Math.max(offset <= size ? offset : 0, size - LOG_TAIL_BYTES)
    return readPart(this.path, start).toString('utf8')
  }

  /** Returns the most recent output, including output that was just rotated. */
  recentOutput(): string {
    return `${new OutputLog(`${this.path}.1`).tail(0)}${this.tail(0)}`.slice(-LOG_TAIL_BYTES)
  }
}

/** Returns the log file open on a descriptor, or null unless it is a regular file in append mode (safe to truncate). */
export function logFileOfDescriptor(descriptor: number): OutputLog | null {
  try {
    const [, flags = ''] =
      /^flags:\s*([0-7]+)$/m.exec(readFileSync(`/proc/self/fdinfo/${descriptor}`, 'utf8')) ?? []
    const isAppended = (Number.parseInt(flags, 8) & constants.O_APPEND) !== 0
    if (!isAppended || !fstatSync(descriptor).isFile()) return null
    return new OutputLog(readlinkSync(`/proc/self/fd/${descriptor}`))
  } catch {
    return null
  }
}
