/** Lists a directory recursively, across mounts. Paths are relative, and in Latin-1 to preserve every byte. */
import { lstat } from 'node:fs/promises'
import { setImmediate } from 'node:timers/promises'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { InconsistentCopy } from '../errors.ts'
import { type JobOptions, streamTool } from '../tools.ts'

/** The maximum number of files in a listing. More would take several seconds and hundreds of megabytes of memory. */
const ENTRIES_MAX = 500_000
/** A loop over a volume's files yields to the event loop after this many, so that heartbeats are not delayed. */
export const ENTRIES_PER_SLICE = 10_000

/** A file in a listing. It has few fields, because a daemon keeps the listings of its volumes in memory. */
export class Entry {
  readonly path: string
  /** Inode, size and ctime. Unlike mtime, ctime cannot be set by a program. See unchanged.ts. */
  readonly stamp: string
  /** The file type as in `find -type`: `f` for a file, `d` for a directory. */
  readonly type: string
  readonly links: number
  /** The allocated disk space, in blocks of 512 bytes. */
  readonly blocks: number
  readonly size: number

  constructor(path: string, stamp: string, type: string, links: number, blocks: number) {
    this.path = path
    this.stamp = stamp
    this.type = type
    this.links = links
    this.blocks = blocks
    this.size = Number.parseInt(stamp.slice(stamp.indexOf(' ')), 10)
  }

  get inode(): string {
    return this.stamp.slice(0, this.stamp.indexOf(' '))
  }

  /** The ctime in milliseconds. */
  get changedAt(): number {
    return 1_000 * Number(this.stamp.slice(this.stamp.lastIndexOf(' ')))
  }

  /** The allocated disk space, which is less than `size` for a sparse file. */
  get diskBytes(): number {
    return 512 * this.blocks
  }
}

export type Tree = ReadonlyMap<string, Entry>

interface ListingOptions {
  /** Also lists the directory itself, as the empty path. */
  readonly includesRoot?: boolean
  /** An earlier listing, whose entries are reused to save memory. It is itself the result if no entry differs. */
  readonly previous?: Tree | undefined
}

/** Lists each directory before its content. */
export async function readTree(
  directory: string,
  jobOptions: JobOptions,
  { includesRoot = false, previous = new Map() }: ListingOptions = {},
): Promise<Tree> {
  const args = ['.', '-mindepth', includesRoot ? '0' : '1', '-printf', '%y %n %b %i %s %C@/%P\\0']
  const entries: Entry[] = []
  let reusedCount = 0
  let rest: Buffer = Buffer.alloc(0)

  for await (const chunk of streamTool('find', args, { ...jobOptions, cwd: directory, isLive: true })) {
    const output = Buffer.concat([rest, chunk])
    const text = output.toString('latin1')
    let start = 0
    for (let end = text.indexOf('\0'); end >= 0; end = text.indexOf('\0', start)) {
      const blocksAt = text.indexOf(' ', start + 2) + 1
      const stampAt = text.indexOf(' ', blocksAt) + 1
      const pathAt = text.indexOf('/', stampAt) + 1
      const blocks = Number.parseInt(text.slice(blocksAt, stampAt), 10)
      const links = Number.parseInt(text.slice(start + 2, blocksAt), 10)
      const known = previous.get(text.slice(pathAt, end))

      if (
        known?.stamp === text.slice(stampAt, pathAt - 1) &&
        known.blocks === blocks &&
        known.links === links
      ) {
        entries.push(known)
        reusedCount++
      } else {
        // These strings are cut from the buffer, because a slice of `text` would keep all of `text` in memory.
        const path = output.toString('latin1', pathAt, end)
        const stamp = output.toString('latin1', stampAt, pathAt - 1)
        entries.push(new Entry(path, stamp, text.charAt(start), links, blocks))
      }
      start = end + 1
    }
    rest = output.subarray(start)
    if (entries.length > ENTRIES_MAX) throw new InconsistentCopy(`it has more than ${ENTRIES_MAX} files`)
  }

  if (reusedCount === entries.length && reusedCount === previous.size) return previous
  const tree = new Map<string, Entry>()
  await forEachInSlices(entries, (entry) => tree.set(entry.path, entry))
  return tree
}

/** The letters of `find -type`, indexed by the type bits of a file's mode. */
const TYPE_LETTERS = '?pc?d?b?f?l?s'

/** Lists one file, or returns null if it is missing. Unlike {@link readTree}, it follows symlinks in `path`'s parents. */
export async function readEntry(directory: string, path: string): Promise<Entry | null> {
  const stats = await nullIfMissing(lstat(joinRawPath(directory, path), { bigint: true }))
  if (stats === null) return null
  const stamp = `${stats.ino} ${stats.size} ${Number(stats.ctimeMs) / 1_000}`
  const type = TYPE_LETTERS.charAt(Number(stats.mode) >> 12)
  return new Entry(path, stamp, type, Number(stats.nlink), Number(stats.blocks))
}

/** Visits the items, and lets the event loop run in between. */
export async function forEachInSlices<T>(items: Iterable<T>, visit: (item: T) => unknown): Promise<void> {
  let count = 0
  for (const item of items) {
    visit(item)
    if (++count % ENTRIES_PER_SLICE === 0) await setImmediate()
  }
}

export async function filterInSlices<T>(items: Iterable<T>, test: (item: T) => boolean): Promise<T[]> {
  const matches: T[] = []
  await forEachInSlices(items, (item) => test(item) && matches.push(item))
  return matches
}

export const isSameTree = (a: Tree, b: Tree): boolean =>
  a === b || (a.size === b.size && a.values().every(({ path, stamp }) => b.get(path)?.stamp === stamp))

export const joinRawPath = (directory: string, path: string): Buffer =>
  Buffer.concat([Buffer.from(`${directory}/`), Buffer.from(path, 'latin1')])
