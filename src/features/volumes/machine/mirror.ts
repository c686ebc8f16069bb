/**
 * A copy of a volume on the same disk, which stays from one backup to the next. An update deletes or patches what may
 * have changed, and has cp fill in what is missing. If nothing writes meanwhile, the mirror then equals the volume.
 *
 * A file counts as unchanged if it has the stamp with which it was copied, and that stamp could be trusted: the file
 * was not mapped for writing, and had not just been changed. A later mapping stamps the file at its first write.
 */
import { constants } from 'node:fs'
import { copyFile, mkdir, readFile, rm, utimes, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import * as z from 'zod'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { bootId } from '../../../host/state/identity/fingerprint.ts'
import { requireRoom } from '../room.ts'
import { type Pace, runTool } from '../tools.ts'
import { patchBuffers, patchFile } from './patch-file.ts'
import { type Entry, pathIn, readTree, type Tree } from './tree.ts'

/** Time stamps are coarse, and a write is stamped when it begins. */
const SETTLED_MS = 3_000
const PATCHED_MIN_BYTES = 4 * 1024 ** 2
/** `cp --update` leaves a file alone that is this much newer. */
const AHEAD_MS = 86_400_000

/** Nothing here is synced, so after a reboot no stamp counts. */
const stampsSchema = z.object({
  boot: z.string().refine((boot) => boot === bootId()),
  stamps: z.array(z.tuple([z.string(), z.string()])),
})

export class Mirror {
  readonly path: string
  readonly #volume: string
  readonly #stampsFile: string
  readonly #buffers = patchBuffers()
  #trusted = new Map<string, string>()
  /** The file system copies without writing the data again, as XFS and btrfs do. */
  #clones = false

  /** @param directory is the mirror's alone */
  constructor(volume: string, directory: string) {
    this.#volume = volume
    this.path = join(directory, 'of', basename(volume))
    this.#stampsFile = join(directory, 'stamps.json')
  }

  async open(): Promise<void> {
    await mkdir(this.path, { recursive: true, mode: 0o700 })
    const text = await readFile(this.#stampsFile, 'utf8').catch(() => '')
    this.#trusted = new Map(stampsSchema.safeParse(jsonOrNull(text)).data?.stamps)
    // If the daemon dies during an update, the next one trusts nothing.
    await writeFile(this.#stampsFile, 'null')
    const clone = `${this.#stampsFile}.clone`
    this.#clones = await copyFile(this.#stampsFile, clone, constants.COPYFILE_FICLONE_FORCE).then(
      () => true,
      () => false,
    )
    await rm(clone, { force: true })
  }

  async close(): Promise<void> {
    await writeFile(this.#stampsFile, JSON.stringify({ boot: bootId(), stamps: [...this.#trusted] }))
  }

  /**
   * @param present what the mirror has now. The caller reads it, so that this takes nothing of a pause
   * @param findMapped gives the inodes that are mapped for writing
   * @returns the volume as it was at the beginning
   */
  async update(present: Tree, findMapped: () => Promise<ReadonlySet<string>>, pace: Pace): Promise<Tree> {
    const settledAt = Date.now() - SETTLED_MS
    const mapped = await findMapped()
    const wanted = await readTree(this.#volume, pace)
    if (!this.#clones) await requireRoom(this.path, diskBytesOf(wanted) - diskBytesOf(present), 'backup')
    const before = this.#trusted
    this.#trusted = new Map()
    const outdated: string[] = []
    for (const [path, copy] of present) {
      const entry = wanted.get(path)
      if (entry?.type !== copy.type) outdated.push(path)
      else if (entry.stamp === before.get(path)) this.#trusted.set(path, entry.stamp)
      else if (entry.type !== 'd') outdated.push(path)
    }
    const patched: string[] = []
    const deleted: string[] = []
    for (const path of outdated) {
      const isPatched = await this.#patch(path, wanted.get(path), present.get(path), pace.signal)
      ;(isPatched ? patched : deleted).push(path)
    }
    await forEach(deleted, this.path, ['rm', '-rf'], pace)
    const filling = [
      '-ax',
      '--update',
      '--remove-destination',
      '--reflink=auto',
      '-T',
      this.#volume,
      this.path,
    ]
    await runTool('cp', filling, { ...pace, isLive: true })
    await forEach(
      patched,
      this.#volume,
      ['cp', '-P', '--preserve=all', '--attributes-only', '--parents', '-t', this.path],
      pace,
    )
    for (const [path, { stamp, inode, changedAt }] of wanted)
      if (changedAt < settledAt && !mapped.has(inode)) this.#trusted.set(path, stamp)
    return wanted
  }

  async #patch(
    path: string,
    entry: Entry | undefined,
    copy: Entry | undefined,
    signal: AbortSignal,
  ): Promise<boolean> {
    if (this.#clones || !isLargeFile(entry) || !isLargeFile(copy)) return false
    const target = pathIn(this.path, path)
    if (!(await patchFile(pathIn(this.#volume, path), target, entry, this.#buffers, signal))) return false
    await utimes(target, new Date(), new Date(Date.now() + AHEAD_MS))
    return true
  }
}

/** cp is better at hard links, and at files that are mostly holes. */
const isLargeFile = (entry: Entry | undefined): entry is Entry =>
  entry?.type === 'f' &&
  entry.links === 1 &&
  entry.size >= PATCHED_MIN_BYTES &&
  2 * entry.diskBytes > entry.size

const diskBytesOf = (tree: Tree): number => tree.values().reduce((sum, { diskBytes }) => sum + diskBytes, 0)

/** It is not ended early: xargs would leave its command running, into the next update. */
async function forEach(
  paths: readonly string[],
  cwd: string,
  command: readonly string[],
  pace: Pace,
): Promise<void> {
  if (paths.length === 0) return
  const input = Buffer.from(paths.join('\0'), 'latin1')
  await runTool('xargs', ['-0', ...command, '--'], {
    ...pace,
    signal: new AbortController().signal,
    cwd,
    input,
    isLive: true,
  })
}
