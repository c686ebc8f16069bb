/**
 * Maintains a mirror: a local copy of a volume that is kept between backups. An update deletes or patches the mirror's
 * outdated files, and then runs cp or rsync to add the missing files.
 *
 * A file counts as unchanged if its stamp (inode, size and ctime) is the same as when it was copied. Files that had
 * just been modified or were memory-mapped for writing at that time are always copied again, because they can change
 * without a new ctime. Mappings created after the copy are safe, because their first write updates ctime.
 */
import { constants } from 'node:fs'
import { copyFile, mkdir, readFile, rm, utimes, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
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
import { type Entry, joinRawPath, readTree, type Tree } from './tree.ts'

/**
 * A file that was modified less than this long before being copied is always copied again. A write may still have been
 * in progress, and ctime is too coarse to reveal that.
 */
export const SETTLED_AFTER_MS = 3_000
const PATCHED_MIN_BYTES = 4 * 1024 ** 2
/**
 * After a file's copy has been updated block by block, its mtime is set this far into the future. This keeps the
 * subsequent `cp --update` from copying the whole file again.
 */
const FUTURE_MTIME_OFFSET_MS = 86_400_000

/**
 * The index of the files that are up to date in a volume's local copy. The index is valid only until the next reboot,
 * because the copied files are not synced to disk and a power cut may have corrupted them.
 */
const stampsSchema = z.object({
  boot: z.string().refine((boot) => boot === bootId()),
  stamps: z.array(z.tuple([z.string(), z.string()])),
})

type Copier = 'gnu-cp' | 'rsync' | 'other-cp'

/**
 * Prefers GNU's cp, which can use reflinks. The cp of the Rust coreutils copies every file again if it is given
 * `--remove-destination`. Without that flag it still changes every ctime, so that restic reads all files again.
 */
async function chooseCopier(): Promise<Copier> {
  if ((await runProgram('cp', ['--version'])).stdout.includes('GNU coreutils')) return 'gnu-cp'
  return (await runProgram('rsync', ['--version'])).ok ? 'rsync' : 'other-cp'
}

export class Mirror {
  readonly path: string
  readonly #volume: string
  readonly #stampsFile: string
  readonly #clock: Clock
  readonly #buffers = patchBuffers()
  #upToDateStamps = new Map<string, string>()
  /** Whether the file system supports reflinks, as XFS and btrfs do. */
  #usesReflinks = false
  #copier: Copier = 'gnu-cp'
  /** The size limit of the copy, or null if there is none. It applies only if another disk is mounted in the volume. */
  #bytesMax: number | null = null

  constructor(volume: string, directory: string, clock: Clock) {
    this.#clock = clock
    this.#volume = volume
    this.path = join(directory, 'of', basename(volume))
    this.#stampsFile = join(directory, 'stamps.json')
  }

  async open(): Promise<void> {
    await mkdir(this.path, { recursive: true, mode: 0o700 })
    const text = await readFile(this.#stampsFile, 'utf8').catch(() => '')
    this.#upToDateStamps = new Map(stampsSchema.safeParse(jsonOrNull(text)).data?.stamps)

    // Clear the on-disk index of up-to-date files before changing the volume's local copy. Otherwise, after a crash,
    // the index could list a partly written file as up to date.
    await writeFile(this.#stampsFile, 'null')

    const probePath = `${this.#stampsFile}.clone`
    this.#bytesMax = await foreignMirrorLimit(this.#volume)
    this.#copier = await chooseCopier()
    this.#usesReflinks = await copyFile(this.#stampsFile, probePath, constants.COPYFILE_FICLONE_FORCE).then(
      () => this.#bytesMax === null && this.#copier !== 'rsync',
      () => false,
    )
    await rm(probePath, { force: true })
  }

  async close(): Promise<void> {
    await writeFile(this.#stampsFile, JSON.stringify({ boot: bootId(), stamps: [...this.#upToDateStamps] }))
  }

  /**
   * Updates the volume's local copy, and returns the list of the volume's files from before the update.
   * @param mirrorTree the files that the copy has now, which the caller lists before it pauses the pods
   * @param findMapped returns the inodes that are memory-mapped for writing
   */
  async update(
    mirrorTree: Tree,
    findMapped: () => Promise<ReadonlySet<string>>,
    jobOptions: JobOptions,
  ): Promise<Tree> {
    const settledAt = this.#clock.now() - SETTLED_AFTER_MS
    const mapped = await findMapped()
    const volumeTree = await readTree(this.#volume, jobOptions)
    requireMirrorLimit(volumeTree, this.#bytesMax)
    if (!this.#usesReflinks) {
      await requireFreeSpace(this.path, computeDiskBytes(volumeTree) - computeDiskBytes(mirrorTree), 'backup')
    }

    const previousStamps = this.#upToDateStamps
    this.#upToDateStamps = new Map()
    const outdated: string[] = []
    for (const [path, copy] of mirrorTree) {
      const entry = volumeTree.get(path)
      if (entry?.type !== copy.type) outdated.push(path)
      else if (entry.stamp === previousStamps.get(path)) this.#upToDateStamps.set(path, entry.stamp)
      else if (entry.type !== 'd') outdated.push(path)
    }

    const patched: string[] = []
    const deleted: string[] = []
    for (const path of outdated) {
      const isPatched = await this.#patch(path, volumeTree.get(path), mirrorTree.get(path), jobOptions.signal)
      if (isPatched) patched.push(path)
      else deleted.push(path)
    }

    await runOnPaths(deleted, this.path, ['rm', '-rf'], jobOptions)
    await this.#copyMissing(patched, jobOptions)

    for (const [path, { stamp, inode, changedAt }] of volumeTree) {
      if (changedAt < settledAt && !mapped.has(inode)) this.#upToDateStamps.set(path, stamp)
    }
    return volumeTree
  }

  /**
   * Removes extended attributes from the volume's copy if the original no longer has them. cp does not remove them from
   * directories, or from files that were updated in place.
   */
  async removeStaleAttributes(volume: Tree, jobOptions: JobOptions): Promise<void> {
    const inPlacePaths = [...volume].flatMap(([path, entry]) =>
      entry.type === 'd' || isLargeFile(entry) ? `./${path}` : [],
    )
    const input = Buffer.from(['.', ...inPlacePaths].join('\0'), 'latin1')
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
    if (this.#copier === 'rsync') {
      const flags = ['-aHAXS', '--numeric-ids', '--modify-window=-1', '--size-only', '--force']
      await runTool('rsync', [...flags, `${this.#volume}/`, this.path], liveOptions)
      return
    }

    const replaceFlags = this.#copier === 'gnu-cp' ? ['--remove-destination'] : []
    await runTool(
      'cp',
      ['-a', '--update', ...replaceFlags, '--reflink=auto', '-T', this.#volume, this.path],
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
  async #patch(
    path: string,
    entry: Entry | undefined,
    copy: Entry | undefined,
    signal: AbortSignal,
  ): Promise<boolean> {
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
  const sizes = new Map(
    tree.values().map(({ stamp, size, diskBytes }) => [stamp, Math.min(diskBytes, size + 4_096)]),
  )
  return sizes.values().reduce((sum, bytes) => sum + bytes, 0)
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
