/**
 * Maintains the mirror from which a volume's passes are sent, and tracks what has changed in it since the standby's last
 * acknowledgement. It is separate from the mirror for backups, which must not change while restic reads it.
 *
 * Each change is noted before it is made, so an update may be interrupted at any point. The notes are only in memory: a
 * new daemon trusts no file in the mirror, and starts with a full pass.
 */
import { existsSync } from 'node:fs'
import { lstat, mkdir, open, statfs, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { Clock } from '../../../host/base/clock.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { InconsistentCopy, VolumeError } from '../errors.ts'
import { requireFreeSpace } from '../free-space.ts'
import { computeDiskBytes, requireMirrorLimit, runOnPaths, SETTLED_AFTER_MS } from '../machine/mirror.ts'
import { foreignMirrorLimit } from '../machine/mounted-disks.ts'
import { BLOCK_BYTES, patchBuffers, patchFile, SAFE_READ_FLAGS } from '../machine/patch-file.ts'
import { RSYNC_FLAGS, rsyncFileList } from '../machine/transfer.ts'
import { type Entry, joinRawPath, readTree, type Tree } from '../machine/tree.ts'
import { type JobOptions, runTool } from '../tools.ts'
import { type Changes, digestTree, PASS_FILES, PATCHED_FILES_MAX } from './copy-calls.ts'

const PATCHED_MIN_BYTES = 128 * 1024
/** Patching reads a file's holes too, so a mostly sparse file is patched only if it is smaller than this. */
const PATCHED_SPARSE_BYTES_MAX = 1024 ** 3
const RANGE_BYTES_MAX = 4 * 1024 ** 2
/**
 * The `statfs` types of ext4, XFS and btrfs. They write-protect the mapped pages of a file when they flush it, and the
 * next write to such a page updates the file's ctime.
 */
const MAPPED_WRITES_TRACKED_BY: readonly number[] = [0xef53, 0x58465342, 0x9123683e]

/** The changed blocks of a file, which are valid as long as the mirror's file has this inode. */
interface Patch {
  readonly inode: string
  readonly blocks: Set<number>
}

/** What a pass sends. `input` lists the files for rsync, and is undefined for a full pass. */
export interface PackedPass {
  readonly input: Buffer | undefined
  readonly bytes: number
  readonly patched: readonly [path: string, size: number][]
}

export class OutgoingMirror {
  readonly volume: string
  readonly directory: string
  readonly #path: string
  readonly #clock: Clock
  /** The stamps of the volume's files that cannot differ from their copies as long as they keep those stamps. */
  readonly #trusted = new Map<string, string>()
  /** The paths that have changed in the mirror. Null means that the file was added, replaced or removed. */
  readonly #changes = new Map<string, Patch | null>()
  /** The patched files whose owner, mode, times and extended attributes have not been copied yet. */
  readonly #unfinished = new Set<string>()
  readonly #buffers = patchBuffers()
  #tree: Tree = new Map()
  #digest = ''
  /** Whether the mirror equals the volume as of one moment. */
  #isConsistent = false

  constructor(volume: string, directory: string, clock: Clock) {
    this.volume = volume
    this.directory = directory
    this.#path = join(directory, PASS_FILES.files, basename(volume))
    this.#clock = clock
  }

  get digest(): string {
    return this.#digest
  }

  get hasChanges(): boolean {
    return this.#changes.size > 0
  }

  /** Lists the volume's files. The empty path is the volume's own directory. */
  async readVolume(jobOptions: JobOptions): Promise<Tree> {
    if (!(await nullIfMissing(lstat(this.volume)))?.isDirectory()) {
      throw new VolumeError(
        `the volume’s directory ${this.volume} is missing`,
        'check that its disk is mounted, and see `muster volume list`',
      )
    }
    return await readTree(this.volume, jobOptions, { includesRoot: true })
  }

  /** Whether the mirror equals the volume, judging by a listing of the volume alone. */
  async isCurrent(jobOptions: JobOptions): Promise<boolean> {
    const volumeTree = await this.readVolume(jobOptions)
    return (
      this.#isConsistent &&
      existsSync(this.#path) &&
      volumeTree.size === this.#tree.size &&
      volumeTree.entries().every(([path, { stamp }]) => this.#trusted.get(path) === stamp)
    )
  }

  /**
   * Copies what it can while the app runs, so that the pause is short.
   * @param findMapped returns the inodes that are memory-mapped for writing
   */
  async precopy(findMapped: () => Promise<Set<string>>, jobOptions: JobOptions): Promise<void> {
    const skipsUnsettled = this.#isConsistent
    this.#isConsistent = false
    await this.#readMirror(jobOptions)

    const settledAt = this.#clock.now() - SETTLED_AFTER_MS
    const mapped = await findMapped()
    const volumeTree = await this.readVolume(jobOptions)
    requireMirrorLimit(volumeTree, await foreignMirrorLimit(this.volume))
    await requireFreeSpace(this.#path, computeDiskBytes(volumeTree) - computeDiskBytes(this.#tree), 'backup')

    // A file that is being written has to be read again in the pause. Reading it now too would double the cost of a
    // pass, and only helps if the mirror is far behind.
    const outdated = this.#findOutdated(volumeTree).filter((path) => {
      const entry = volumeTree.get(path)
      return !(skipsUnsettled && this.#tree.has(path) && entry !== undefined && entry.changedAt >= settledAt)
    })

    // Flush the mapped files that seem idle. Otherwise they could never be trusted, and every pass would need a pause.
    for (const path of outdated) {
      const entry = volumeTree.get(path)
      if (entry?.type !== 'f' || !mapped.has(entry.inode) || entry.changedAt >= settledAt) continue
      if (await flushMappedFile(joinRawPath(this.volume, path), entry)) mapped.delete(entry.inode)
    }

    if (outdated.length === 0) return
    await this.#copy(outdated, volumeTree, { settledAt, mapped, isPaused: false }, jobOptions)
    await this.#readMirror(jobOptions)
  }

  /** Copies the rest while the app is paused, and returns the volume's files from before the copy. */
  async copyRemaining(mapped: ReadonlySet<string>, jobOptions: JobOptions): Promise<Tree> {
    const settledAt = this.#clock.now() - SETTLED_AFTER_MS
    const volumeTree = await this.readVolume(jobOptions)
    await this.#copy(
      this.#findOutdated(volumeTree),
      volumeTree,
      { settledAt, mapped, isPaused: true },
      jobOptions,
    )
    return volumeTree
  }

  /** Declares the mirror consistent, once the caller has checked that the volume still had `volumeTree` after the copy. */
  async finish(volumeTree: Tree, jobOptions: JobOptions): Promise<void> {
    await this.#readMirror(jobOptions)
    this.#digest = digestTree(this.#tree)
    if (this.#digest !== digestTree(volumeTree)) throw new InconsistentCopy('its local copy is incomplete')
    this.#unfinished.clear()
    this.#isConsistent = true
  }

  packAll(): PackedPass {
    return { input: undefined, bytes: computeDiskBytes(this.#tree), patched: [] }
  }

  /** Writes the files that describe the changes since the last call of {@link acknowledge}. */
  async packChanges(signal: AbortSignal): Promise<PackedPass> {
    const patched = [...this.#changes]
      .flatMap(([path, patch]) => (patch === null ? [] : [path]))
      .slice(0, PATCHED_FILES_MAX)
    const sizeOf = (path: string): number => this.#tree.get(path)?.size ?? 0
    const changes: Changes = {
      removed: [...this.#changes.keys().filter((path) => !this.#tree.has(path))],
      patched: patched.map((path) => [path, toRanges(this.#changes.get(path)?.blocks ?? [], sizeOf(path))]),
    }
    await writeFile(join(this.directory, PASS_FILES.changes), JSON.stringify(changes))

    const blockBytes = changes.patched
      .flatMap(([, ranges]) => ranges)
      .reduce((sum, [start, end]) => sum + end - start, 0)
    await requireFreeSpace(this.directory, blockBytes, 'backup')
    await writeFile(join(this.directory, PASS_FILES.blocks), this.#readBlocks(changes), { signal })

    const sent = withRelatives(this.#changes.keys(), this.#tree)
    const whole = new Map(this.#tree.entries().filter(([path]) => sent.has(path)))
    for (const path of patched) whole.delete(path)
    return {
      input: rsyncFileList([
        PASS_FILES.changes,
        PASS_FILES.blocks,
        ...this.#namesOf(sent).map((name) => `${PASS_FILES.files}/${name}`),
      ]),
      bytes: blockBytes + computeDiskBytes(whole),
      patched: patched.map((path) => [path, sizeOf(path)]),
    }
  }

  /** Notes that the standby has the mirror as it is now. */
  acknowledge(): void {
    this.#changes.clear()
  }

  async *#readBlocks({ patched }: Changes): AsyncGenerator<Buffer> {
    for (const [path, ranges] of patched) {
      await using file = await open(joinRawPath(this.#path, path), SAFE_READ_FLAGS)
      for (const [start, end] of ranges) {
        const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(end - start), 0, end - start, start)
        yield buffer.subarray(0, bytesRead)
      }
    }
  }

  async #readMirror(jobOptions: JobOptions): Promise<void> {
    await mkdir(this.#path, { recursive: true, mode: 0o700 })
    this.#tree = await readTree(this.#path, jobOptions, { includesRoot: true })

    // rsync replaces a patched file if the original changes its size after all, for example because the pause ran out.
    for (const [path, patch] of this.#changes) {
      if (patch !== null && patch.inode !== this.#tree.get(path)?.inode) this.#changes.set(path, null)
    }
  }

  #findOutdated(volumeTree: Tree): string[] {
    const paths = new Set([...this.#tree.keys(), ...volumeTree.keys()])
    return [...paths].filter((path) => {
      const entry = volumeTree.get(path)
      return (
        entry === undefined ||
        entry.type !== this.#tree.get(path)?.type ||
        entry.stamp !== this.#trusted.get(path)
      )
    })
  }

  async #copy(
    outdated: readonly string[],
    volumeTree: Tree,
    { settledAt, mapped, isPaused }: { settledAt: number; mapped: ReadonlySet<string>; isPaused: boolean },
    jobOptions: JobOptions,
  ): Promise<void> {
    const affected = withOtherLinks(outdated, volumeTree)
    const copied: string[] = []
    const deleted: string[] = []
    for (const path of affected) this.#trusted.delete(path)

    for (const path of affected) {
      const entry = volumeTree.get(path)
      const copy = this.#tree.get(path)
      if (entry !== undefined && copy !== undefined && isPatchable(entry, copy)) {
        if (await this.#patch(path, entry, copy, jobOptions.signal)) continue
        if (isPaused) throw new InconsistentCopy('a process that muster cannot pause writes to the volume')
        affected.delete(path)
        continue
      }
      this.#changes.set(path, null)
      copied.push(path)
      if (copy !== undefined && (copy.type !== 'd' || entry?.type !== 'd')) deleted.push(path)
    }
    await runOnPaths(deleted, this.#path, ['rm', '-rf'], jobOptions)

    // rsync copies the missing files and sets the attributes of the others. It would replace a patched file whose size
    // has changed since, so it gets those files only in the pause.
    const listed = withRelatives(isPaused ? [...copied, ...this.#unfinished] : copied, volumeTree)
    if (listed.size > 0) {
      const flags = [...RSYNC_FLAGS, '--size-only', '--from0', '--files-from=-', '--ignore-missing-args']
      await runTool('rsync', [...flags, dirname(this.volume), dirname(this.#path)], {
        ...jobOptions,
        input: rsyncFileList(this.#namesOf(listed)),
        isLive: true,
      })
    }

    for (const path of affected) {
      const entry = volumeTree.get(path)
      if (entry !== undefined && entry.changedAt < settledAt && !mapped.has(entry.inode)) {
        this.#trusted.set(path, entry.stamp)
      }
    }
  }

  async #patch(path: string, entry: Entry, copy: Entry, signal: AbortSignal): Promise<boolean> {
    if (!this.#changes.has(path)) this.#changes.set(path, { inode: copy.inode, blocks: new Set() })
    this.#unfinished.add(path)
    const blocks = this.#changes.get(path)?.blocks

    const [source, target] = [joinRawPath(this.volume, path), joinRawPath(this.#path, path)]
    return await patchFile(source, target, entry, this.#buffers, signal, (start, end) => {
      for (let block = Math.floor(start / BLOCK_BYTES); block * BLOCK_BYTES < end; block++) blocks?.add(block)
    })
  }

  /** Prefixes paths with the volume's name, because rsync would also copy the files in a directory that is named `.`. */
  #namesOf(paths: Iterable<string>): string[] {
    const name = Buffer.from(basename(this.volume)).toString('latin1')
    return Array.from(paths, (path) => (path === '' ? name : `${name}/${path}`))
  }
}

/** Whether a file's copy is updated block by block. That would fill new holes, and change a file's other hard links. */
const isPatchable = (entry: Entry, copy: Entry): boolean =>
  [entry, copy].every(({ type, links }) => type === 'f' && links === 1) &&
  entry.size >= PATCHED_MIN_BYTES &&
  entry.size <= Math.max(2 * entry.diskBytes, PATCHED_SPARSE_BYTES_MAX) &&
  (2 * entry.diskBytes > entry.size || copy.diskBytes <= 2 * entry.diskBytes)

/** Adds the other hard links of the files, because rsync links only the files that it copies together. */
function withOtherLinks(paths: Iterable<string>, tree: Tree): Set<string> {
  const all = new Set(paths)
  const inodes = new Set(all.values().map((path) => tree.get(path)?.inode))
  for (const [path, { type, links, inode }] of tree) {
    if (type !== 'd' && links > 1 && inodes.has(inode)) all.add(path)
  }
  return all
}

/** Returns those of the paths that exist, their other hard links, and their directories, whose times a copy changes. */
function withRelatives(paths: Iterable<string>, tree: Tree): Set<string> {
  const all = withOtherLinks(paths, tree)
  for (const path of all) all.add(path.slice(0, Math.max(0, path.lastIndexOf('/'))))
  return new Set(all.values().filter((path) => tree.has(path)))
}

function toRanges(blocks: Iterable<number>, size: number): [start: number, end: number][] {
  const ranges: [number, number][] = []
  for (const block of Float64Array.from(blocks).sort()) {
    const start = block * BLOCK_BYTES
    if (start >= size) break
    const end = Math.min(start + BLOCK_BYTES, size)
    const lastRange = ranges.at(-1)
    if (lastRange?.[1] === start && end - lastRange[0] <= RANGE_BYTES_MAX) lastRange[1] = end
    else ranges.push([start, end])
  }
  return ranges
}

/** Flushes a file, and returns whether the next write through a mapping will then update its ctime. */
async function flushMappedFile(path: Buffer, { inode }: Entry): Promise<boolean> {
  await using file = await open(path, SAFE_READ_FLAGS).catch(() => null)
  if (file === null || String((await file.stat({ bigint: true })).ino) !== inode) return false
  await file.datasync()
  return MAPPED_WRITES_TRACKED_BY.includes((await statfs(`/proc/self/fd/${file.fd}`)).type)
}
