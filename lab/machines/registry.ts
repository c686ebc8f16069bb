/**
 * The directories of labs, each with a note on its owner. A later run finds what a crashed or kept lab left,
 * and cleans up nothing else.
 */
import { mkdtempSync, readdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { unmountDisksIn } from './disk.ts'
import { signal } from './lab-machine.ts'

/** Always on disk. /tmp may be a tmpfs, where muster refuses its state directory. */
const PARENT = realpathSync('/var/tmp')
const PREFIX = 'muster-lab-'

/** Unique even if the PID is reused. */
export interface ProcessMark {
  readonly pid: number
  /** In clock ticks since boot (proc(5), field 22). */
  readonly startTime: string
}

export interface LabNote {
  readonly name: string
  readonly owner: ProcessMark
  /** The machines' inits: killing them ends the lab. */
  readonly processes: readonly ProcessMark[]
  readonly kept: boolean
}

export function makeLabDirectory(name: string): string {
  return mkdtempSync(join(PARENT, `${PREFIX}${name}-`))
}

export function writeNote(directory: string, note: LabNote): void {
  writeFileSync(join(directory, 'lab.json'), `${JSON.stringify(note, null, 2)}\n`)
}

/** Null if there is no such process. */
export function markOf(pid: number): ProcessMark | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    // Field 22 is the 20th after the second, which is in parentheses and may contain spaces.
    const startTime = stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]
    return startTime === undefined ? null : { pid, startTime }
  } catch {
    return null
  }
}

function runs(mark: ProcessMark): boolean {
  return markOf(mark.pid)?.startTime === mark.startTime
}

/** Lists the processes whose command line contains `path`. */
export function processesNaming(path: string): number[] {
  return readdirSync('/proc')
    .filter((entry) => /^[0-9]+$/.test(entry))
    .map(Number)
    .filter((pid) => {
      try {
        return readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(path)
      } catch {
        return false
      }
    })
}

/**
 * Removes labs whose names start with `name`: if their owner died or, with `alsoKept`, if they were kept on
 * purpose. @returns the removed directories
 */
export function cleanStale(name = '', { alsoKept = false } = {}): string[] {
  const removed: string[] = []
  for (const entry of readdirSync(PARENT)) {
    if (!entry.startsWith(`${PREFIX}${name}`)) continue
    const directory = join(PARENT, entry)
    const note = readNote(directory)
    if (note === null || (note.kept ? !alsoKept : runs(note.owner))) continue
    for (const mark of note.processes) {
      if (runs(mark)) signal(mark.pid, 'SIGKILL')
    }
    for (const pid of processesNaming(`${directory}/`)) signal(pid, 'SIGKILL')
    removeLabDirectory(directory)
    removed.push(directory)
  }
  return removed
}

/** A dying process may still be writing. */
export function removeLabDirectory(directory: string): void {
  unmountDisksIn(directory)
  rmSync(directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 50 })
}

function readNote(directory: string): LabNote | null {
  try {
    return JSON.parse(readFileSync(join(directory, 'lab.json'), 'utf8')) as LabNote
  } catch {
    return null
  }
}
