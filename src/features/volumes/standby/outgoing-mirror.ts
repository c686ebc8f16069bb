/**
 * Maintains the mirror from which a volume's passes are sent, and tracks what has changed in it since the standby's last
 * acknowledgement. It is separate from the mirror for backups, which must not change while restic reads it.
 *
 * Each change is noted before it is made, so an update may be interrupted at any point. The notes are only in memory: a
 * new daemon trusts no file in the mirror, and starts with a full pass.
 *
 * Listing a large volume is the main cost of a pass. The volume is listed once to find changes, once in the pause, and a
 * third time only if the pause has copied something. The mirror's listing is updated from the changes.
 */
import { existsSync } from 'node:fs'
import { lstat, mkdir, open, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { Clock } from '../../../host/base/clock.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { InconsistentCopy, VolumeError } from '../errors.ts'
import { requireFreeSpace } from '../free-space.ts'
import { requireUnchanged } from '../machine/consistent-copy.ts'
import { computeDiskBytes, requireMirrorLimit, runOnPaths } from '../machine/mirror.ts'
import { foreignMirrorLimit } from '../machine/mounted-disks.ts'
import { BLOCK_BYTES, patchBuffers, patchFile, SAFE_READ_FLAGS } from '../machine/patch-file.ts'
import { RSYNC_FLAGS, rsyncFileList } from '../machine/transfer.ts'
import {
  type Entry,
  filterInSlices,
  forEachInSlices,
  joinRawPath,
  readEntry,
  readTree,
  type Tree,
} from '../machine/tree.ts'
import { CopiedFiles, type Writers } from '../machine/unchanged.ts'
import { type JobOptions, runTool } from '../tools.ts'
import { type Changes, digestTree, PASS_FILES, PATCHED_FILES_MAX } from './copy-calls.ts'

const PATCHED_MIN_BYTES = 128 * 1024
/** Patching reads a file's holes too, so a mostly sparse file is patched only if it is smaller than this. */
const PATCHED_SPARSE_BYTES_MAX = 1024 ** 3
const RANGE_BYTES_MAX = 4 * 1024 ** 2
/**
 * A file that the last pause had to copy, and that has changed again this recently, is probably being written all the
 * time. This only decides when the file is read.
 */
const BUSY_WITHIN_MS = 3_000
/** If more paths have changed in the mirror, listing all of it is faster than looking at each path. */
const RELISTED_PATHS_MAX = 4_000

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
  readonly #copied: CopiedFiles
  /** The paths that have changed in the mirror. Null means that the file was added, replaced or removed. */
  readonly #changes = new Map<string, Patch | null>()
  /** The patched files whose owner, mode, times and extended attributes have not been copied yet. */
  readonly #unfinished = new Set<string>()
  readonly #buffers = patchBuffers()
  /** The newest listing of the volume. */
  #volumeTree: Tree = new Map()
  /** The listing of the mirror. */
  #tree = new Map<string, Entry>()
  /** The paths for which `#tree` is outdated, or null if any path may be. */
  #unlisted: Set<string> | null = null
  #copiedInPause: ReadonlySet<string> = new Set()
  #digest = ''
  /** Whether the mirror equals the volume as of one moment. */
  #isConsistent = false

  constructor(volume: string, directory: string, clock: Clock) {
    this.volume = volume
    this.directory = directory
    this.#path = join(directory, PASS_FILES.files, basename(volume))
    this.#clock = clock
    this.#copied = new CopiedFiles(volume)
  }

  get digest(): string {
    return this.#digest
  }

  get hasChanges(): boolean {
    return this.#changes.size > 0
  }

  /** Lists the volume's files. The empty path is the volume's own directory. */
  async readVolume(jobOptions: JobOptions): Promise<void> {
    if (!(await nullIfMissing(lstat(this.volume)))?.isDirectory()) {
      throw new VolumeError(
        `the volume’s directory ${this.volume} is missing`,
        'check that its disk is mounted, and see `muster volume list`',
      )
    }
    this.#volumeTree = await readTree(this.volume, jobOptions, {
      includesRoot: true,
      previous: this.#volumeTree,
    })
  }

  /** Lists the volume, and returns whether the mirror equals it. */
  async isCurrent(jobOptions: JobOptions): Promise<boolean> {
    await this.readVolume(jobOptions)
    if (!existsSync(this.#path)) this.#unlisted = null
    return this.#isConsistent && this.#unlisted !== null && (await this.#findOutdated()).length === 0
  }

  /** Copies the changes in the volume's newest listing while the app runs, so that the pause is short. */
  async precopy(writers: Writers, jobOptions: JobOptions): Promise<void> {
    this.#isConsistent = false
    await this.#readMirror(jobOptions)
    const volumeTree = this.#volumeTree
    requireMirrorLimit(volumeTree, await foreignMirrorLimit(this.volume))
    await requireFreeSpace(this.#path, computeDiskBytes(volumeTree) - computeDiskBytes(this.#tree), 'backup')

    // A busy file has to be read again in the pause. Reading it now too would double the cost of a pass.
    const now = this.#clock.now()
    const isBusy = (entry: Entry | undefined): boolean =>
      entry !== undefined &&
      this.#copiedInPause.has(entry.path) &&
      entry.type === this.#tree.get(entry.path)?.type &&
      Math.abs(now - entry.changedAt) < BUSY_WITHIN_MS
    const outdated = await filterInSlices(await this.#findOutdated(), (path) => !isBusy(volumeTree.get(path)))

    if (outdated.length === 0) return
    await this.#copy(outdated, writers, jobOptions)
    await this.#readMirror(jobOptions)
  }

  /** Copies the rest while the pods are frozen. Returns whether it has read any of the volume's files. */
  async copyRemaining(pods: readonly string[], jobOptions: JobOptions): Promise<boolean> {
    await this.readVolume(jobOptions)
    const outdated = await this.#findOutdated()
    this.#copiedInPause = new Set(outdated)
    if (outdated.length === 0 && this.#unfinished.size === 0) return false

    await this.#copy(outdated, { kind: 'frozen', pods }, jobOptions)
    return true
  }

  /** Throws if the volume has changed since {@link copyRemaining} listed it. */
  async requireUnchanged(jobOptions: JobOptions): Promise<void> {
    const copiedTree = this.#volumeTree
    await this.readVolume(jobOptions)
    requireUnchanged(copiedTree, this.#volumeTree)
  }

  /** Declares the mirror consistent, after a pause that has succeeded. */
  async finish(jobOptions: JobOptions): Promise<void> {
    await this.#requireComplete(jobOptions)
    this.#digest = await digestTree(this.#tree)
    this.#unfinished.clear()
    this.#isConsistent = true
  }

  /** Prepares a full pass. It lists the whole mirror, because damage to the mirror may be the reason for that pass. */
  async packAll(jobOptions: JobOptions): Promise<PackedPass> {
    this.#unlisted = null
    await this.#requireComplete(jobOptions)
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

    const sent = await withRelatives(this.#changes.keys(), this.#tree)
    const whole = new Map<string, Entry>()
    await forEachInSlices(
      this.#tree.values(),
      (entry) => sent.has(entry.path) && whole.set(entry.path, entry),
    )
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

  /** Brings the listing of the mirror up to date. */
  async #readMirror(jobOptions: JobOptions): Promise<void> {
    const unlisted = this.#unlisted
    this.#unlisted = null
    if (unlisted === null || !(await this.#relist(unlisted))) {
      await mkdir(this.#path, { recursive: true, mode: 0o700 })
      const listed = await readTree(this.#path, jobOptions, { includesRoot: true, previous: this.#tree })
      const tree = new Map<string, Entry>()
      await forEachInSlices(listed.values(), (entry) => tree.set(entry.path, entry))
      this.#tree = tree
    }
    this.#unlisted = new Set()

    // rsync replaces a patched file if the original changes its size after all, for example because the pause ran out.
    for (const [path, patch] of this.#changes) {
      if (patch !== null && patch.inode !== this.#tree.get(path)?.inode) this.#changes.set(path, null)
    }
  }

  /** Updates some paths of the mirror's listing. Returns false if a directory is gone, so that all must be listed. */
  async #relist(paths: ReadonlySet<string>): Promise<boolean> {
    // Directories sort before their content, so a path is never looked up through a symlink.
    for (const path of [...paths].sort()) {
      const isInDirectory = this.#tree.get(parentOf(path))?.type === 'd'
      const entry = isInDirectory ? await readEntry(this.#path, path) : null
      if (this.#tree.get(path)?.type === 'd' && entry?.type !== 'd') return false
      if (entry === null) this.#tree.delete(path)
      else this.#tree.set(path, entry)
    }
    return true
  }

  /** Throws unless the mirror has the names, types and sizes of the volume's newest listing. */
  async #requireComplete(jobOptions: JobOptions): Promise<void> {
    await this.#readMirror(jobOptions)
    const missing = await filterInSlices(this.#volumeTree.values(), ({ path, type, size }) => {
      const copy = this.#tree.get(path)
      return type !== copy?.type || (type === 'f' && size !== copy.size)
    })
    if (missing.length === 0 && this.#tree.size === this.#volumeTree.size) return

    await forEachInSlices(missing, ({ path }) => this.#copied.forget(path))
    this.#isConsistent = false
    throw new InconsistentCopy('its local copy is incomplete')
  }

  /** Returns the paths in which the mirror may differ from the volume's newest listing. */
  async #findOutdated(): Promise<string[]> {
    const volumeTree = this.#volumeTree
    const outdated = await filterInSlices(this.#tree.keys(), (path) => !volumeTree.has(path))
    await forEachInSlices(volumeTree.values(), (entry) => {
      if (entry.type !== this.#tree.get(entry.path)?.type || !this.#copied.isUnchanged(entry))
        outdated.push(entry.path)
    })
    return outdated
  }

  async #copy(outdated: readonly string[], writers: Writers, jobOptions: JobOptions): Promise<void> {
    const volumeTree = this.#volumeTree
    const isPaused = writers.kind === 'frozen'
    const affected = await withOtherLinks(outdated, volumeTree)
    const entries = await filterInSlices(volumeTree.values(), ({ path }) => affected.has(path))
    const skipped: string[] = []

    await this.#copied.update(entries, writers, jobOptions, async () => {
      this.#unlisted = null
      const copied: string[] = []
      const deleted: string[] = []
      const patchable: [entry: Entry, copy: Entry][] = []
      await forEachInSlices(affected, (path) => {
        const entry = volumeTree.get(path)
        const copy = this.#tree.get(path)
        if (entry === undefined) this.#copied.forget(path)
        if (entry !== undefined && copy !== undefined && isPatchable(entry, copy)) {
          patchable.push([entry, copy])
          return
        }
        this.#changes.set(path, null)
        copied.push(path)
        if (copy !== undefined && (copy.type !== 'd' || entry?.type !== 'd')) deleted.push(path)
      })
      await runOnPaths(deleted, this.#path, ['rm', '-rf'], jobOptions)

      for (const [entry, copy] of patchable) {
        if (await this.#patch(entry, copy, jobOptions.signal)) continue
        if (isPaused) throw new InconsistentCopy('a process that muster cannot pause writes to the volume')
        skipped.push(entry.path)
      }

      // rsync copies the missing files and sets the attributes of the others. It would replace a patched file whose size
      // has changed since, so it gets those files only in the pause.
      const listed = await withRelatives(isPaused ? [...copied, ...this.#unfinished] : copied, volumeTree)
      if (listed.size > 0) {
        const flags = [...RSYNC_FLAGS, '--size-only', '--from0', '--files-from=-', '--ignore-missing-args']
        await runTool('rsync', [...flags, dirname(this.volume), dirname(this.#path)], {
          ...jobOptions,
          input: rsyncFileList(this.#namesOf(listed)),
          isLive: true,
        })
      }
      if (affected.size + listed.size <= RELISTED_PATHS_MAX) this.#unlisted = affected.union(listed)
    })
    for (const path of skipped) this.#copied.forget(path)
  }

  async #patch(entry: Entry, copy: Entry, signal: AbortSignal): Promise<boolean> {
    const { path } = entry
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
async function withOtherLinks(paths: Iterable<string>, tree: Tree): Promise<Set<string>> {
  const all = new Set<string>()
  const inodes = new Set<string>()
  await forEachInSlices(paths, (path) => {
    all.add(path)
    const entry = tree.get(path)
    if (entry !== undefined && isHardLinked(entry)) inodes.add(entry.inode)
  })
  if (inodes.size === 0) return all

  await forEachInSlices(
    tree.values(),
    (entry) => isHardLinked(entry) && inodes.has(entry.inode) && all.add(entry.path),
  )
  return all
}

const isHardLinked = ({ type, links }: Entry): boolean => type !== 'd' && links > 1

/** Returns those of the paths that exist, their other hard links, and their directories, whose times a copy changes. */
async function withRelatives(paths: Iterable<string>, tree: Tree): Promise<Set<string>> {
  const all = await withOtherLinks(paths, tree)
  await forEachInSlices(all, (path) => all.add(parentOf(path)))
  await forEachInSlices(all, (path) => tree.has(path) || all.delete(path))
  return all
}

const parentOf = (path: string): string => path.slice(0, Math.max(0, path.lastIndexOf('/')))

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
