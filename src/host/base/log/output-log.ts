/** A detached process's output, in a file that the daemon rotates and reads. */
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

/** Of a program's output; one older file is kept. */
const LOG_MAX_BYTES = 4 * 1024 * 1024
/** Read to find out why a program exited. */
const LOG_TAIL_BYTES = 64 * 1024

export class OutputLog {
  readonly path: string

  constructor(path: string) {
    this.path = path
  }

  /** The caller closes it. */
  open(): number {
    // With O_APPEND the child continues at the new end after the file was truncated.
    return openSync(this.path, 'a', 0o600)
  }

  /** Also where the next start's output begins. */
  size(): number {
    return statSync(this.path, { throwIfNoEntry: false })?.size ?? 0
  }

  /** Keeps the end as `.1`. Truncates the file in place, because the child holds it open. */
  rotate(maxBytes = LOG_MAX_BYTES): void {
    const size = this.size()
    if (size <= maxBytes) return
    const before = `${this.path}.1`
    try {
      // Frees the space first.
      rmSync(before, { force: true })
      const start = Math.max(0, size - LOG_MAX_BYTES)
      const end = readPart(this.path, start)
      writeFileSync(before, end, { mode: 0o600 })
      // The child has gone on meanwhile, perhaps with its last words.
      const more = readPart(this.path, start + end.length)
      truncateSync(this.path)
      appendFileSync(before, more)
      return
    } catch {
      // The disk is full, perhaps because of this log: truncate it anyway.
    }
    truncateSync(this.path)
  }

  tail(offset: number): string {
    const size = this.size()
    const start = Math.max(offset <= size ? offset : 0, size - LOG_TAIL_BYTES)
    return readPart(this.path, start).toString('utf8')
  }

  /** The end of all output, also just after a rotation. */
  lastWords(): string {
    return `${new OutputLog(`${this.path}.1`).tail(0)}${this.tail(0)}`.slice(-LOG_TAIL_BYTES)
  }
}

/**
 * The log file behind one of our own descriptors. Null where it is no file, or truncating would leave a hole.
 */
export function fileBehind(descriptor: number): OutputLog | null {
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
