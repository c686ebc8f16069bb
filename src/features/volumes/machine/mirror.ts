/**
 * Maintains a mirror: a local copy of a volume that is kept between backups. An update deletes or patches the mirror's
 * outdated files, and then runs cp or rsync to add the missing files. unchanged.ts decides which files are outdated.
 *
 * restic skips a file whose timestamps are as in the previous backup. That is safe for the mirror, because each update of
 * a file gives it a new ctime, and no update runs while restic reads.
 */
import { constants } from 'node:fs'
import { copyFile, mkdir, readFile, rm, utimes, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import * as z from 'zod'
import type { Clock } from '../../../host/base/clock.ts'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { runProgram } from '../../../host/base/run-program.ts'
import { bootId } from '../../../host/state/identity/fingerprint.ts'
import { VolumeError } from '../errors.ts'
import { NoSpaceError, requireFreeSpace } from '../free-space.ts'
import { type JobOptions, runTool } from '../tools.ts'
import { foreignMirrorLimit } from './mounted-disks.ts'
import { patchBuffers, patchFile } from './patch-file.ts'
import { ENTRIES_PER_SLICE, type Entry, filterInSlices, joinRawPath, readTree, type Tree } from './tree.ts'
import { CopiedFiles, type Writers } from './unchanged.ts'

const PATCHED_MIN_BYTES = 4 * 1024 ** 2
/**
 * After a file's copy has been updated block by block, its mtime is set this far into the future. This keeps the
 * subsequent `cp --update` from copying the whole file again.
 */
const FUTURE_MTIME_OFFSET_MS = 86_400_000

/**
 * The first line of the index of the mirror's up-to-date files. An index with another first line is ignored: after a
 * reboot, because the copied files are not synced to disk, and from 0.10.0, whose stamps were not reliable.
 */
const indexHeader = (): string => JSON.stringify({ format: 2, boot: bootId() })
/** Each further line of the index has some of the paths, with their stamps. */
const stampsSchema = z.array(z.tuple([z.string(), z.string()]))

/**
 * GNU's cp is preferred to rsync, because it can use reflinks. The cp of the Rust coreutils copies every file again if it
 * is given `--remove-destination`. Without that flag it still changes every ctime, so that restic reads all files again.
 */
const hasGnuCp = async (): Promise<boolean> =>
  (await runProgram('cp', ['--version'])).stdout.includes('GNU coreutils')

export class Mirror {
  readonly path: string
  readonly #volume: string
  readonly #stampsFile: string
  readonly #clock: Clock
  readonly #buffers = patchBuffers()
  readonly #copied: CopiedFiles
  #volumeTree: Tree | undefined
  /** Whether the file system supports reflinks, as XFS and btrfs do. */
  #usesReflinks = false
  #usesCp = true
  /** The size limit of the copy, or null if there is none. It applies only if another disk is mounted in the volume. */
  #bytesMax: number | null = null

  constructor(volume: string, directory: string, clock: Clock) {
    this.#clock = clock
    this.#volume = volume
    this.#copied = new CopiedFiles(volume)
    this.path = join(directory, 'of', basename(volume))
    this.#stampsFile = join(directory, 'stamps.json')
  }

  async open(): Promise<void> {
    await mkdir(this.path, { recursive: true, mode: 0o700 })
    const [header, ...lines] = (await readFile(this.#stampsFile, 'utf8').catch(() => '')).split('\n')
    for (const line of header === indexHeader() ? lines : []) {
      for (const [path, stamp] of stampsSchema.safeParse(jsonOrNull(line)).data ?? []) {
        this.#copied.stamps.set(path, stamp)
      }
      await setImmediate()
    }

    // Clear the on-disk index of up-to-date files before changing the volume's local copy. Otherwise, after a crash,
    // the index could list a partly written file as up to date.
    await writeFile(this.#stampsFile, 'null')

    const probePath = `${this.#stampsFile}.clone`
    this.#bytesMax = await foreignMirrorLimit(this.#volume)
    this.#usesCp = await hasGnuCp()
    this.#usesReflinks = await copyFile(this.#stampsFile, probePath, constants.COPYFILE_FICLONE_FORCE).then(
      () => this.#bytesMax === null && this.#usesCp,
      () => false,
    )
    await rm(probePath, { force: true })
  }

  async close(): Promise<void> {
    await writeFile(this.#stampsFile, this.#indexLines())
  }

  *#indexLines(): Generator<string> {
    yield indexHeader()
    const stamps = [...this.#copied.stamps]
    for (let start = 0; start < stamps.length; start += ENTRIES_PER_SLICE) {
      yield `\n${JSON.stringify(stamps.slice(start, start + ENTRIES_PER_SLICE))}`
    }
  }

  async readVolume(jobOptions: JobOptions): Promise<Tree> {
    this.#volumeTree = await readTree(this.#volume, jobOptions, { previous: this.#volumeTree })
    return this.#volumeTree
  }

  /**
   * Updates the volume's local copy, and returns the list of the volume's files from before the update.
   * @param mirrorTree the files that the copy has now, which the caller lists before it pauses the pods
   */
  async update(mirrorTree: Tree, writers: Writers, jobOptions: JobOptions): Promise<Tree> {
    const volumeTree = await this.readVolume(jobOptions)
    requireMirrorLimit(volumeTree, this.#bytesMax)
    if (!this.#usesReflinks) {
      await requireFreeSpace(this.path, computeDiskBytes(volumeTree) - computeDiskBytes(mirrorTree), 'backup')
    }

    const changed = await filterInSlices(
      volumeTree.values(),
      (entry) => entry.type !== mirrorTree.get(entry.path)?.type || !this.#copied.isUnchanged(entry),
    )
    const outdated = await filterInSlices(mirrorTree.values(), ({ path, type }) => {
      const entry = volumeTree.get(path)
      return entry?.type !== type || (type !== 'd' && !this.#copied.isUnchanged(entry))
    })

    await this.#copied.update(changed, writers, jobOptions, async () => {
      const patched: string[] = []
      const deleted: string[] = []
      for (const copy of outdated) {
        const { path } = copy
        this.#copied.forget(path)
        if (await this.#patch(path, volumeTree.get(path), copy, jobOptions.signal)) patched.push(path)
        else deleted.push(path)
      }

      await runOnPaths(deleted, this.path, ['rm', '-rf'], jobOptions)
      await this.#copyMissing(patched, jobOptions)
    })
    return volumeTree
  }

  /**
   * Removes extended attributes from the volume's copy if the original no longer has them. cp does not remove them from
   * directories, or from files that were updated in place.
   */
  async removeStaleAttributes(volume: Tree, jobOptions: JobOptions): Promise<void> {
    const inPlace = await filterInSlices(volume.values(), (entry) => entry.type === 'd' || isLargeFile(entry))
    const input = Buffer.from(['.', ...inPlace.map(({ path }) => `./${path}`)].join('\0'), 'latin1')
    const args = [
      '--xattrs',
      '--existing',
      '--size-only',
      '--from0',
      '--files-from=-',
      this.#volume,
      this.path,
    ]
    await runTool('rsync', args, { ...jobOptions, input }).catch((error: unknown) => {
      // Ignore the error if rsync is not installed. rsync only removes outdated extended attributes from the volume's
      // copy here, and the backup is usable without that step.
      if (jobOptions.signal.aborted || !(error instanceof VolumeError)) throw error
    })
  }

  /** Adds the missing files, and sets the attributes of directories and of the `patched` files. */
  async #copyMissing(patched: readonly string[], jobOptions: JobOptions): Promise<void> {
    const liveOptions = { ...jobOptions, isLive: true }
    if (!this.#usesCp) {
      const flags = ['-aHAXS', '--numeric-ids', '--modify-window=-1', '--size-only', '--force']
      await runTool('rsync', [...flags, `${this.#volume}/`, this.path], liveOptions)
      return
    }

    await runTool(
      'cp',
      ['-a', '--update', '--remove-destination', '--reflink=auto', '-T', this.#volume, this.path],
      liveOptions,
    )
    await runOnPaths(
      patched,
      this.#volume,
      ['cp', '-P', '--preserve=all', '--attributes-only', '--parents', '-t', this.path],
      jobOptions,
    )
  }

  /** Updates the copy of a large file in place. Returns false if the file must be deleted and copied again instead. */
  async #patch(path: string, entry: Entry | undefined, copy: Entry, signal: AbortSignal): Promise<boolean> {
    if (this.#usesReflinks || !isLargeFile(entry) || !isLargeFile(copy)) return false
    const target = joinRawPath(this.path, path)
    if (!(await patchFile(joinRawPath(this.#volume, path), target, entry, this.#buffers, signal))) {
      return false
    }
    await utimes(target, 0, new Date(this.#clock.now() + FUTURE_MTIME_OFFSET_MS))
    return true
  }
}

/**
 * Whether a file is large enough that its copy should be updated block by block. Hard-linked and mostly sparse files
 * never qualify, and are copied whole with cp.
 */
const isLargeFile = (entry: Entry | undefined): entry is Entry =>
  entry?.type === 'f' &&
  entry.links === 1 &&
  entry.size >= PATCHED_MIN_BYTES &&
  2 * entry.diskBytes > entry.size

/** Throws if a volume is larger than `bytesMax`, which is the result of {@link foreignMirrorLimit}. */
export function requireMirrorLimit(volumeTree: Tree, bytesMax: number | null): void {
  if (bytesMax === null || computeDiskBytes(volumeTree) <= bytesMax) return
  throw new NoSpaceError(
    'the volume is or contains a mount point, so its local copy for backups would be on another disk; use a subdirectory of the mounted disk as the volume',
    '',
  )
}

/** Estimates the disk space needed to copy a directory tree. Hard links count once, and preallocation is ignored. */
export function computeDiskBytes(tree: Tree): number {
  const linkedInodes = new Set<string>()
  let bytes = 0
  for (const entry of tree.values()) {
    if (entry.type !== 'd' && entry.links > 1) {
      if (linkedInodes.has(entry.inode)) continue
      linkedInodes.add(entry.inode)
    }
    bytes += Math.min(entry.diskBytes, entry.size + 4_096)
  }
  return bytes
}

/**
 * Runs a command on many paths with xargs. It cannot be aborted, because killing xargs would leave its child process
 * running.
 */
export async function runOnPaths(
  paths: readonly string[],
  cwd: string,
  command: readonly string[],
  jobOptions: JobOptions,
): Promise<void> {
  if (paths.length === 0) return
  const input = Buffer.from(paths.join('\0'), 'latin1')
  await runTool('xargs', ['-0', ...command, '--'], {
    ...jobOptions,
    signal: new AbortController().signal,
    cwd,
    input,
    isLive: true,
  })
}
