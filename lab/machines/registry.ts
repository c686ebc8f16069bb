/**
 * Manages lab directories. Each has a lab.json that records its processes, so that a later run can clean up a crashed
 * or kept lab without affecting running labs.
 */
import {
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { unmountDisksIn } from './disk.ts'
import { signal } from './lab-machine.ts'

/** Labs use /var/tmp, because /tmp may be a tmpfs, on which muster refuses to store its state. */
const PARENT = realpathSync('/var/tmp')
const PREFIX = 'muster-lab-'

/** Identifies a process even if its PID is reused later. */
export interface ProcessIdentity {
  readonly pid: number
  /** In clock ticks since boot (proc(5), field 22). */
  readonly startTime: string
}

export interface LabRecord {
  readonly name: string
  readonly owner: ProcessIdentity
  /** The init processes of the machines and switches. Killing them stops the lab. */
  readonly processes: readonly ProcessIdentity[]
  readonly kept: boolean
}

export function makeLabDirectory(name: string): string {
  return mkdtempSync(join(PARENT, `${PREFIX}${name}-`))
}

export function writeLabRecord(directory: string, note: LabRecord): void {
  writeFileSync(join(directory, 'lab.json'), `${JSON.stringify(note, null, 2)}\n`)
}

/** Returns the PID and start time of a process, or null if it does not exist. */
export function identifyProcess(pid: number): ProcessIdentity | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    // Count from the end of field 2, the command name, because that name may contain spaces.
    const startTime = stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]
    return startTime === undefined ? null : { pid, startTime }
  } catch {
    return null
  }
}

function runs(mark: ProcessIdentity): boolean {
  return identifyProcess(mark.pid)?.startTime === mark.startTime
}

/** Lists the processes whose command line contains `path`. */
export function processesMatching(path: string): number[] {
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
 * Removes the labs with this name prefix whose owner process has exited, and returns their directories. Labs that were
 * kept on purpose are removed only with `alsoKept`.
 */
export function cleanStale(name = '', { alsoKept = false } = {}): string[] {
  const removed: string[] = []
  for (const entry of readdirSync(PARENT)) {
    if (!entry.startsWith(`${PREFIX}${name}`)) continue
    const directory = join(PARENT, entry)
    if (!isOwnDirectory(directory)) continue
    const note = readNote(directory)
    if (note === null || (note.kept ? !alsoKept : runs(note.owner))) continue
    for (const mark of note.processes) {
      if (runs(mark)) signal(mark.pid, 'SIGKILL')
    }
    for (const pid of processesMatching(`${directory}/`)) signal(pid, 'SIGKILL')
    removeLabDirectory(directory)
    removed.push(directory)
  }
  return removed
}

/** Any user can create a directory with a lab's name, and its lab.json could list any process. */
function isOwnDirectory(path: string): boolean {
  const stats = lstatSync(path, { throwIfNoEntry: false })
  return stats?.isDirectory() === true && stats.uid === process.geteuid?.()
}

/** Unmounts the lab's disks and deletes its directory. It retries, because a dying process may still be writing. */
export function removeLabDirectory(directory: string): void {
  unmountDisksIn(directory)
  rmSync(directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 50 })
}

function readNote(directory: string): LabRecord | null {
  try {
    return JSON.parse(readFileSync(join(directory, 'lab.json'), 'utf8')) as LabRecord
  } catch {
    return null
  }
}
