/**
 * Stores the standby copies on a standby. Each volume has these folders in `.muster/DIR/standby`, where PASS is the ID of
 * a pass:
 *
 *     PASS/            the complete copy after that pass; its only entry is the volume's directory
 *     PASS.part/data/  the pass as rsync has received it
 *     PASS.applying/   the previous copy, while the pass is applied to it
 *     seed/            the volume's directory from before a handover, which shortens a full pass
 *
 * One index file names the committed pass of each volume. Replacing that file commits the passes of several volumes
 * together, even if the volumes are on different disks. Every later step is repeated after a crash.
 *
 * Only data that supersedes a copy or a seed may replace it (core/standby-copies.ts). Otherwise it is set aside first.
 */
import { existsSync } from 'node:fs'
import { lstat, mkdir, open, readdir, readFile, rename, rm, rmdir, symlink } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import * as z from 'zod'
import type { Clock } from '../../../host/base/clock.ts'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../../../host/base/files/durable-file.ts'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import { type Ancestry, ancestrySchema, type StoredCopy, supersedes } from '../core/standby-copies.ts'
import { VolumeError } from '../errors.ts'
import { hasFreeSpace, requireFreeSpace } from '../free-space.ts'
import { findDiskError } from '../machine/disk-state.ts'
import { renameVolume } from '../machine/fenced-path.ts'
import { computeDiskBytes } from '../machine/mirror.ts'
import { requireNoMounts } from '../machine/mounted-disks.ts'
import { Transfers } from '../machine/transfer.ts'
import { joinRawPath, type Tree } from '../machine/tree.ts'
import { resolveVolumePath, type VolumeMachine, workPathOf } from '../machine/volume-machine.ts'
import { type JobOptions, removeTree, runTool } from '../tools.ts'
import { confirmAncestry, inheritAncestry, readAncestry } from './ancestry.ts'
import {
  type CommitRequest,
  digestTree,
  PASS_FILES,
  type PassId,
  passIdSchema,
  type ReceiveRequest,
  type Receiver,
} from './copy-calls.ts'
import { PathQueues } from './path-queues.ts'
import { applyPass, findRoot, linkFiles, predictTree, readChangePass, readListing } from './received-pass.ts'

export interface CopyStoreOptions {
  readonly machine: VolumeMachine
  readonly clock: Clock
  readonly cgroups: string
  /** This machine's address in the mesh. */
  host(): string
  /** The paths that the machine `from` may write for this pairing, or null. Asked again before each commit. */
  acceptedPaths(pairing: string, from: string): readonly string[] | null
}

const commitSchema = z.object({
  pairing: z.string(),
  pass: passIdSchema,
  /** The pass whose copy this pass changes. Null for a full pass. */
  base: passIdSchema.nullable(),
  /** The inode of the volume's directory, once the copy has been staged for a swap. */
  stagedInode: z.string().nullable(),
  /** The ancestry of the directory from which the pass came. Its last entry is the copy's source. */
  ancestry: ancestrySchema.readonly().optional(),
})
type Commit = Readonly<z.infer<typeof commitSchema>>

/** The index has an entry for each volume with a standby folder. `folder` is where the first pass or seed has put it. */
const indexSchema = z.object({
  volumes: z.array(
    z.object({
      path: z.string(),
      folder: z.string(),
      commit: commitSchema.nullable(),
      /** The source of the seed. A seed of muster 0.10.0 has none, and counts as a leftover. */
      seedSource: z.string().optional(),
    }),
  ),
})
type Stored = Readonly<z.infer<typeof indexSchema>['volumes'][number]>

const SEED = 'seed'
/** No ancestry has this source, so such a seed is never deleted. */
const UNKNOWN_SOURCE = 'unknown'
/** The options for the steps after a commit, which must not stop when their caller gives up. */
const TO_THE_END: JobOptions = { signal: new AbortController().signal, isUrgent: true }

const nameOf = ({ series, number }: PassId): string => `${series}.${number}`
const ancestryOf = ({ pairing, ancestry = [pairing] }: Commit): Ancestry => ancestry
const storedSourceOf = ({ commit, seedSource }: Stored): string | null =>
  (commit === null ? seedSource : ancestryOf(commit).at(-1)) ?? null
const receivedPathOf = (folder: string, pass: PassId): string => join(folder, `${nameOf(pass)}.part`, 'data')

export class CopyStore {
  readonly #options: CopyStoreOptions
  readonly #transfers: Transfers
  readonly #indexFile: string
  readonly #indexWrites = new SerialQueue()
  readonly #queues = new PathQueues()
  /** For each volume, the only pass that can be committed. */
  readonly #receiving = new Map<string, Commit>()

  constructor(options: CopyStoreOptions) {
    this.#options = options
    this.#transfers = new Transfers()
    this.#indexFile = join(options.machine.directory, 'standby-copies.json')
  }

  async receive(request: ReceiveRequest, from: string, signal: AbortSignal): Promise<Receiver | null> {
    const { pairing, path, pass, since, ancestry = [pairing] } = request
    this.#requireAccepted(pairing, [path], from)

    return await this.#queues.run([path], async () => {
      signal.throwIfAborted()
      this.#requireAccepted(pairing, [path], from)
      requireUsableDisk(await resolveVolumePath(path))
      const stored = (await this.#find(path)) ?? (await this.#add(path))
      const { folder, commit } = stored
      requireUnstaged(stored, pairing)

      // The last entry is new, and so proves nothing, if the sender's directory has not sent a pass of this pairing yet.
      const proven = request.hasSentBefore ? ancestry : ancestry.slice(0, -1)
      const isSuperseded = supersedes(proven, await findSource(stored))
      if (!isSuperseded && commit?.pairing === pairing) {
        throw new VolumeError(
          `the standby copy of ${path} is kept, because the volume’s machine now has another directory at that path`,
          'check that the volume’s disk is mounted on its machine',
        )
      }
      await requireNoMounts(path, 'unmount it, so that the standby copy can take its place')

      await this.#stopReceiving(stored)
      if (!isSuperseded) await this.#setAside(stored)
      await makeDirectoryDurably(folder)
      const copy = await recover(stored)
      await removeLeftovers(folder, copy ?? join(folder, SEED))

      const root = join(receivedPathOf(folder, pass), PASS_FILES.files, request.name)
      if (since === null) {
        await prepareFullPass(copy ?? join(folder, SEED), root, request.bytes, { signal, isUrgent: true })
      } else {
        // A pass repeats all changes since the last acknowledged pass, so it also fits the passes in between.
        const current = copy !== null && commit?.pairing === pairing ? commit.pass : null
        if (current?.series !== pass.series || current.number < since || current.number >= pass.number)
          return null
        // A full pass can reuse the copy's files, or its space.
        if (!(await hasFreeSpace(folder, request.bytes, 'backup'))) return null
        await createStubs(root, request.patched)
      }

      const base = since === null ? null : (commit?.pass ?? null)
      this.#receiving.set(path, { pairing, pass, base, stagedInode: null, ancestry })
      return await this.#transfers.receive(
        folder,
        { order: nameOf(pass), host: this.#options.host() },
        signal,
      )
    })
  }

  /** Returns the paths that need a full pass. If there is one, nothing has been committed. */
  async commit({ pairing, volumes }: CommitRequest, from: string, signal: AbortSignal): Promise<string[]> {
    const paths = volumes.map(({ path }) => path)
    this.#requireAccepted(pairing, paths, from)

    return await this.#queues.run(paths, async () => {
      const committed = new Map<Stored, Tree>()
      const outdated: string[] = []
      for (const { path, pass, digest } of volumes) {
        const isThisPass = (commit: Commit | null | undefined): commit is Commit =>
          commit?.pairing === pairing && nameOf(commit.pass) === nameOf(pass)
        const stored = await this.#find(path)
        const commit = this.#receiving.get(path)
        if (stored !== undefined) requireUnstaged(stored, pairing)

        if (stored !== undefined && isThisPass(commit)) {
          await this.#stopReceiving(stored)
          const checked = await digestAfter(stored.folder, commit, { signal, isUrgent: true })
          if (checked?.digest === digest) committed.set({ path, folder: stored.folder, commit }, checked.tree)
          else outdated.push(path)
        } else if (stored === undefined || !isThisPass(stored.commit) || (await recover(stored)) === null) {
          outdated.push(path)
        }
      }
      if (outdated.length > 0 || committed.size === 0) return outdated

      for (const { folder } of committed.keys()) await syncFileSystem(folder)
      signal.throwIfAborted()
      this.#requireAccepted(pairing, paths, from)
      await this.#write([...committed.keys()])

      for (const [stored, tree] of committed) {
        const copy = await recover(stored, tree)
        if (copy === null) throw new Error(`the standby copy of ${stored.path} is damaged`)
        await removeLeftovers(stored.folder, copy)
      }
      return []
    })
  }

  /**
   * Prepares the call `swap` to put the standby copy in place, and refuses this pairing's later passes for the path.
   * Throws unless the copies from this pairing are complete. It can be repeated, also after the swap.
   */
  async stage(pairing: string, path: string, order: string, signal: AbortSignal): Promise<void> {
    const noCopy = (missing: string): VolumeError =>
      new VolumeError(
        `there is no complete standby copy of ${missing}`,
        'bring the volume’s machine back, or restore a backup with `muster volume restore`',
      )
    const findAll = async (): Promise<Stored[]> =>
      (await this.#read()).filter(({ commit }) => commit?.pairing === pairing)

    await this.#queues.run([path, ...(await findAll()).map((stored) => stored.path)], async () => {
      signal.throwIfAborted()
      const all = await findAll()
      const stored = all.find((candidate) => candidate.path === path)
      if (!stored?.commit) throw noCopy(path)

      // The volumes of a pairing are only of use together.
      for (const other of all) {
        if (other.commit?.stagedInode === null && (await recover(other)) === null) throw noCopy(other.path)
      }

      // After the swap, the copy is the volume's directory.
      const { folder, commit } = stored
      const copy = join(folder, nameOf(commit.pass))
      const realPath = await resolveVolumePath(path)
      const root = await findRoot(copy)
      const stats = await nullIfMissing(lstat(root ?? realPath, { bigint: true }))
      const inode = String(stats?.ino)
      if (!stats?.isDirectory() || (root === null && inode !== commit.stagedInode)) throw noCopy(path)

      await this.#stopReceiving(stored)
      await this.#write([{ ...stored, commit: { ...commit, stagedInode: inode } }])
      if (root !== null) await inheritAncestry(realPath, root, ancestryOf(commit))

      // `swap` takes the volume out of this folder. It is a symlink, so that `clear` does not delete the copy.
      const incoming = workPathOf(realPath, 'incoming', order)
      await makeDirectoryDurably(copy)
      await makeDirectoryDurably(dirname(incoming))
      await removeTree(incoming)
      await symlink(copy, incoming)
      await syncDirectory(dirname(incoming))
    })
  }

  /** Makes `directory`, which has the data of the volume at `path`, that volume's seed. It can be repeated. */
  keepAsSeed(path: string, directory: string): Promise<void> {
    return this.#queues.run([path], async () => {
      if (!(await nullIfMissing(lstat(directory)))?.isDirectory()) return

      const stored = (await this.#find(path)) ?? (await this.#add(path))
      const { folder } = stored
      const ancestry = await readAncestry(await resolveVolumePath(path))
      await this.#stopReceiving(stored)
      if (!supersedes(ancestry, await findSource(stored))) await this.#setAside(stored)

      await this.#write([{ path, folder, commit: null }])
      await removeTree(folder)
      await this.#write([{ path, folder, commit: null, seedSource: ancestry.at(-1) ?? UNKNOWN_SOURCE }])

      const seed = join(folder, SEED)
      await makeDirectoryDurably(seed)
      await renameVolume(directory, join(seed, basename(path)))
      await syncDirectory(seed)
      await syncDirectory(dirname(directory))
    })
  }

  /** Returns the ancestry of a volume that this machine has, or has had until its claim was deleted. */
  async confirmAncestry(path: string, isDeleted: boolean): Promise<Ancestry> {
    return await confirmAncestry(await resolveVolumePath(path), isDeleted)
  }

  /** Lists the copies and seeds that the index names, without waiting for their disks. Some may be gone. */
  async list(): Promise<StoredCopy[]> {
    return (await this.#read()).map((stored) => ({ path: stored.path, source: storedSourceOf(stored) }))
  }

  /** Renames a copy or seed to DIR.aside-TIME, and returns that path. Returns null if it is gone or has been replaced. */
  setAside(copy: StoredCopy): Promise<string | null> {
    return this.#unlessReplaced(copy, (stored) => this.#setAside(stored))
  }

  /** Deletes a copy or seed, unless it has been replaced. */
  async discard(copy: StoredCopy): Promise<void> {
    await this.#unlessReplaced(copy, async ({ path, folder }) => {
      await this.#write([{ path, folder, commit: null }])
      await removeTree(folder)
      await rmdir(dirname(folder)).catch(() => undefined)
      await this.#write([], path)
    })
  }

  #unlessReplaced<T>({ path, source }: StoredCopy, job: (stored: Stored) => Promise<T>): Promise<T | null> {
    return this.#queues.run([path], async () => {
      const stored = await this.#find(path)
      if (stored === undefined || storedSourceOf(stored) !== source) return null
      await this.#stopReceiving(stored)
      return await job(stored)
    })
  }

  async #setAside(stored: Stored): Promise<string | null> {
    const { machine, clock } = this.#options
    const { path, folder } = stored
    const data = await findData(stored)
    const volume = await resolveVolumePath(path)
    // On a disk that is not mounted, the copy only seems to be gone.
    if (data === null) requireUsableDisk(volume)

    const aside =
      data && (await machine.quarantined.addFrom(data.root, volume, clock.now(), { reason: 'standby' }))
    // `swap` would take the empty folder of a staged copy as proof that it has already put the data in place.
    if (data !== null) await rmdir(dirname(data.root))
    await this.#write([{ path, folder, commit: null }])
    return aside
  }

  #requireAccepted(pairing: string, paths: readonly string[], from: string): void {
    const accepted = this.#options.acceptedPaths(pairing, from)
    const refused = paths.find((path) => !accepted?.includes(path))
    if (refused !== undefined) throw notStandbyError(refused)
  }

  async #stopReceiving({ path, folder }: Stored): Promise<void> {
    this.#receiving.delete(path)
    await this.#transfers.stopReceiving(folder)
  }

  /** Reads the index. If it is damaged, no copy counts as complete. */
  async #read(): Promise<Stored[]> {
    const text = (await nullIfMissing(readFile(this.#indexFile, 'utf8'))) ?? ''
    return indexSchema.safeParse(jsonOrNull(text)).data?.volumes ?? []
  }

  async #find(path: string): Promise<Stored | undefined> {
    return (await this.#read()).find((stored) => stored.path === path)
  }

  async #add(path: string): Promise<Stored> {
    const stored = { path, folder: workPathOf(await resolveVolumePath(path), 'standby'), commit: null }
    await this.#write([stored])
    return stored
  }

  #write(changed: readonly Stored[], removedPath?: string): Promise<void> {
    return this.#indexWrites.run(async () => {
      const replaced = [removedPath, ...changed.map(({ path }) => path)]
      const others = (await this.#read()).filter(({ path }) => !replaced.includes(path))
      await makeDirectoryDurably(dirname(this.#indexFile))
      await writeDurably(this.#indexFile, JSON.stringify({ volumes: [...others, ...changed] }))
    })
  }
}

const notStandbyError = (path: string): VolumeError =>
  new VolumeError(`no standby copy of ${path} is accepted from this machine`, 'see `muster volume list`')

function requireUnstaged({ path, commit }: Stored, pairing: string): void {
  if (commit?.pairing === pairing && commit.stagedInode !== null) throw notStandbyError(path)
}

function requireUsableDisk(volume: string): void {
  const error = findDiskError(volume)
  if (error !== null) throw new VolumeError(error.message, error.hint)
}

async function syncFileSystem(path: string): Promise<void> {
  await runTool('sync', ['--file-system', path], TO_THE_END)
}

/** Returns the directory and the source of a volume's complete copy or seed, or null if it has neither. */
async function findData(stored: Stored): Promise<{ root: string; source: string } | null> {
  const source = storedSourceOf(stored)
  const parent = stored.commit === null ? join(stored.folder, SEED) : await recover(stored)
  const root = parent === null ? null : await findRoot(parent)
  return root === null || source === null ? null : { root, source }
}

const findSource = async (stored: Stored): Promise<string | null> => (await findData(stored))?.source ?? null

/**
 * Finishes a volume's committed pass. Returns the folder with the complete copy, or null if there is none.
 * @param baseTree the files of the copy that the pass changes, if the caller has just listed them
 */
async function recover({ folder, commit }: Stored, baseTree?: Tree): Promise<string | null> {
  if (commit === null) return null
  const target = join(folder, nameOf(commit.pass))
  if (existsSync(target)) return (await findRoot(target)) === null ? null : target

  const received = receivedPathOf(folder, commit.pass)
  const source = commit.base === null ? join(received, PASS_FILES.files) : `${target}.applying`
  if (commit.base !== null) {
    // The copy loses its name before it changes, so that no version of the index can name a half-changed copy.
    await nullIfMissing(rename(join(folder, nameOf(commit.base)), source))
    const copy = await readListing(source, TO_THE_END, baseTree)
    const pass = copy && (await readChangePass(received, copy, TO_THE_END))
    if (copy === null || pass === null) return null

    await syncDirectory(folder)
    await applyPass(copy, pass, TO_THE_END)
    await syncFileSystem(folder)
  }

  if ((await findRoot(source)) === null) return null
  await rename(source, target)
  await syncDirectory(folder)
  return target
}

/** Deletes everything in a volume's standby folder except `kept`. */
async function removeLeftovers(folder: string, kept: string): Promise<void> {
  const entries = await readdir(folder, { withFileTypes: true })
  for (const entry of entries) {
    const path = join(folder, entry.name)
    if (path === kept) continue
    // The rename that completed the copy must be durable before its pass is deleted, also if the daemon was killed then.
    await syncDirectory(folder)
    await (entry.isDirectory() ? removeTree(path) : rm(path))
  }
}

/**
 * Returns the digest of the copy that a received pass would produce, or null if the pass cannot be applied. `tree` lists
 * the copy that the pass changes, or the full pass itself.
 */
async function digestAfter(
  folder: string,
  { pass, base }: Commit,
  jobOptions: JobOptions,
): Promise<{ digest: string; tree: Tree } | null> {
  const received = receivedPathOf(folder, pass)
  const listing = await readListing(
    base === null ? join(received, PASS_FILES.files) : join(folder, nameOf(base)),
    jobOptions,
  )
  if (listing === null) return null
  const { tree } = listing
  if (base === null) return { digest: await digestTree(tree), tree }

  const changePass = await readChangePass(received, listing, jobOptions)
  if (changePass === null || !(await hasFreeSpace(folder, changePass.blockBytes, 'restore'))) return null
  return { digest: await digestTree(predictTree(listing, changePass)), tree }
}

/**
 * Hard-links the files of an older copy into `root`, so that rsync transfers only their differences. rsync writes new
 * files, so the older copy stays intact. It is deleted only if the disk has room for one copy, but not for two. The
 * sender has just read the newer data that supersedes it.
 */
async function prepareFullPass(
  older: string,
  root: string,
  bytes: number,
  jobOptions: JobOptions,
): Promise<void> {
  const folder = dirname(older)
  const listing = await readListing(older, jobOptions)
  await requireFreeSpace(folder, bytes - (listing === null ? 0 : computeDiskBytes(listing.tree)), 'backup')
  await mkdir(dirname(root), { recursive: true, mode: 0o700 })
  if (listing === null) return

  if (await hasFreeSpace(folder, bytes, 'restore')) {
    const tree = new Map(listing.tree.entries().filter(([, { type }]) => type === 'd' || type === 'f'))
    await linkFiles({ root: listing.root, tree }, root)
  } else {
    // Rename the copy first, so that it does not look complete after a crash during the deletion.
    await rename(older, `${older}.deleted`)
    await syncDirectory(folder)
    await removeTree(`${older}.deleted`)
  }
}

/** Creates a sparse file for each patched file. rsync finds that its size is right, and sets only its attributes. */
async function createStubs(root: string, patched: ReceiveRequest['patched']): Promise<void> {
  for (const [path, size] of patched) {
    await mkdir(joinRawPath(root, dirname(path)), { recursive: true, mode: 0o700 })
    await using file = await open(joinRawPath(root, path), 'w', 0o600)
    await file.truncate(size)
  }
}
