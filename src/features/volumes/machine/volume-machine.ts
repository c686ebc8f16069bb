/**
 * Handles the servers' requests on the machine that stores a volume. It never starts a backup itself, so a stale copy
 * is never backed up. Its working files are next to the volume, so that renames and reflinks work:
 *
 *     DIR                      the volume
 *     DIR.aside-TIME           the data from before a restore or move; only an operator deletes it
 *     .muster/DIR/known        marks that muster has backed up or restored DIR on this disk
 *     .muster/DIR/mounts       the mount points that must be mounted for a backup
 *     .muster/DIR/mirror/      see mirror.ts
 *     .muster/DIR/incoming/    a restore: `part` during the download, renamed to the request's ID once synced;
 *                              a move uses `ID.part` in the same way
 *     .muster/DIR/outgoing/, paired, standby/    for failover; see standby/copies.ts
 */

import { existsSync } from 'node:fs'
import { readdir, rename, rm, rmdir, stat } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { errorText } from '../../../core/base/error-text.ts'
import type { Clock } from '../../../host/base/clock.ts'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../../../host/base/files/durable-file.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import type { CallHandlers, DirectoryCallName, VolumeCallRequest } from '../calls.ts'
import { QUARANTINE_SUFFIX, UNKNOWN_ORIGIN } from '../core/copies.ts'
import type { ObsoletePath } from '../core/placement.ts'
import { SPARSE_HINT } from '../core/problems.ts'
import type { SaveResult } from '../core/record.ts'
import { DAY_MS } from '../core/snapshots.ts'
import { InconsistentCopy, VolumeError } from '../errors.ts'
import { hasFreeSpace, NoSpaceError, requireFreeSpace, withFreeSpaceGuard } from '../free-space.ts'
import { requireRestic, restoreSnapshot, saveDirectory } from '../restic.ts'
import { type JobOptions, measureDirectorySize, removeTree, runTool } from '../tools.ts'
import { missingDumpReason } from './check-dump.ts'
import { copyConsistently, createPauseWriters, type PauseWriters } from './consistent-copy.ts'
import { isOnEncryptedDisk } from './encrypted-disk.ts'
import { dataLocation, realVolumePath, requireUnfenced } from './fenced-path.ts'
import { requireDisks, requireNoMounts } from './mounted-disks.ts'
import { readPaths } from './path-list.ts'
import { isPlaceholder, leavePlaceholder } from './placeholder.ts'
import { QuarantinedCopies, restoreQuarantinedCopy } from './quarantined-copies.ts'
import { Transfers } from './transfer.ts'
import { findUnclaimed, requireNoOverlap } from './unclaimed.ts'
import { findWritingProcesses } from './writers.ts'

/** How long an unused mirror (a volume's local copy for backups) is kept before it is deleted. */
const UNUSED_MIRROR_TTL_MS = 2 * DAY_MS

export const workPathOf = (path: string, ...parts: string[]): string =>
  join(dirname(path), '.muster', basename(path), ...parts)

/** Returns the path by which a machine knows a volume, which has no symlinks if the directory exists. */
export const resolveVolumePath = async (path: string): Promise<string> =>
  (await realVolumePath(path).catch(() => null)) ?? resolve(path)

/** A volume's data as restic reads it from the directory `source`. */
interface PreparedCopy extends Omit<SaveResult, 'bytes'> {
  readonly source: string
}

export class VolumeMachine {
  readonly quarantined: QuarantinedCopies
  readonly pauseWriters: PauseWriters
  /** The directory of the machine's state files for volumes. */
  readonly directory: string
  /** When a restore or move last put its data in place, in monotonic milliseconds. */
  swappedAt = Number.NEGATIVE_INFINITY
  /**
   * When a server last checked each volume's directory. A server does so just before it runs the app's dump command, so
   * a file that is older than this time cannot be the new dump.
   */
  readonly #lastCheckedAt = new Map<string, number>()
  /** The result of each volume's last copy, by path, with the `moment` of the call that asked for it. */
  readonly #copies = new Map<string, { readonly moment: string | undefined; readonly copy: PreparedCopy }>()
  readonly #cgroups: string
  readonly #clock: Clock
  readonly #transfers: Transfers
  /** This file lists the paths of the volumes that have a local copy for backups, one per line. */
  readonly #mirrorsFile: string
  /** One request queue per volume path. */
  readonly #queues = new Map<string, SerialQueue>()

  constructor(directory: string, cgroups: string, clock: Clock) {
    this.#clock = clock
    this.#transfers = new Transfers()
    this.directory = directory
    this.#cgroups = cgroups
    this.pauseWriters = createPauseWriters(cgroups, join(directory, 'paused'), clock)
    this.#mirrorsFile = join(directory, 'mirrors')
    this.quarantined = new QuarantinedCopies(directory)
  }

  /**
   * The steps that a backup server can request, as declared in calls.ts. The steps for one volume run one at a time.
   */
  readonly handlers: Pick<CallHandlers, DirectoryCallName | 'directories' | 'discardUnclaimed'> = {
    look: this.#queued(async ({ path }) => {
      this.#lastCheckedAt.set(path, this.#clock.now())
      if (!existsSync(path) || (await isPlaceholder(path))) return 'missing'
      return existsSync(workPathOf(path, 'known')) ? 'known' : 'unknown'
    }),
    capture: (request, signal) => this.#capture(request, signal),
    save: this.#queued((request, signal) => this.#save(request, signal)),
    clear: this.#queued(async (request, signal) => {
      await this.#transfers.stopReceiving(workPathOf(request.path, 'incoming'))
      return await prepareIncoming(request, signal)
    }),
    receive: this.#queued((request, signal) =>
      this.#transfers.receive(workPathOf(request.path, 'incoming'), request, signal),
    ),
    send: this.#queued(async (request, signal) => {
      await requireDisks(request.path, workPathOf(request.path, 'mounts'))
      if (request.isFinal) await this.requireUnused(request.path)
      return await this.#transfers.send(request, this.pauseWriters, signal)
    }),
    seal: this.#queued((request, signal) =>
      this.#transfers.seal(workPathOf(request.path, 'incoming'), request, signal),
    ),
    fetch: this.#queued(downloadSnapshot),
    swap: this.#queued((request) =>
      this.#swap(request).finally(() => {
        this.swappedAt = this.#clock.monotonic()
      }),
    ),
    retire: this.#queued(async ({ path, isCreatedOnMount, keepsWorkFiles, origin }) => {
      await this.#transfers.stopReceiving(workPathOf(path, 'incoming'))
      await this.requireUnused(path)
      const previousDataPath = await this.#withdraw({
        path,
        isOutdated: true,
        isCreatedOnMount: isCreatedOnMount === true,
        origin,
      })
      if (!keepsWorkFiles) await removeWorkFiles(path)
      return previousDataPath
    }),
    discardUnclaimed: this.#queued(async ({ path, claimed }, signal) => {
      await requireNoOverlap(path, claimed)
      await this.#delete(path, signal)
      await removeWorkFiles(path)
      return null
    }),
    directories: async ({ isBrief, ...search }, signal) => {
      const describe = (paths: readonly string[]) =>
        Array.fromAsync(paths, async (path) =>
          isBrief
            ? { path }
            : { path, bytes: await measureDirectorySize(path, 'allocated', { signal, isUrgent: true }) },
        )
      const setAside = await describe(await this.quarantined.scan())
      return {
        setAside: setAside.map((copy) => ({ ...copy, origin: this.quarantined.originOf(copy.path) })),
        unclaimed: await describe(await findUnclaimed(search)),
      }
    },
  }

  /**
   * Makes a path impossible to mount, and returns where its outdated data was set aside. A pod that already has the
   * directory mounted keeps writing to it there.
   */
  withdraw(obsolete: ObsoletePath): Promise<string | null> {
    const withdraw = this.#queued((request: ObsoletePath) => this.#withdraw(request), { allowsFence: true })
    return withdraw(obsolete, new AbortController().signal)
  }

  /** Runs a job on a volume that no pod uses, while no other step for the volume runs. The job gets the real path. */
  whileUnused(path: string, job: (path: string) => Promise<void>): Promise<void> {
    return this.#queued(async (request: { readonly path: string }) => {
      await this.requireUnused(request.path)
      await job(request.path)
    })({ path }, new AbortController().signal)
  }

  async #withdraw(obsolete: ObsoletePath): Promise<string | null> {
    const { path, isOutdated, isCreatedOnMount, origin = UNKNOWN_ORIGIN } = obsolete
    if (await isPlaceholder(path)) return null
    const previousDataPath = isOutdated ? await this.quarantined.add(path, this.#clock.now(), origin) : null
    if (isCreatedOnMount) await leavePlaceholder(path)
    return previousDataPath
  }

  /**
   * Deletes the local backup copies (mirrors) that are unused, have no volume, or are on a nearly full disk. Also scans
   * for old data directories left by restores and moves.
   */
  async sweep(): Promise<void> {
    const mirrored = await readPaths(this.#mirrorsFile)
    for (const path of mirrored) {
      const isUnneeded = async (): Promise<boolean> => {
        const stamps = await stat(workPathOf(path, 'mirror', 'stamps.json')).catch(() => null)
        if (
          stamps === null ||
          !existsSync(dataLocation(path)) ||
          this.#clock.now() - stamps.mtimeMs > UNUSED_MIRROR_TTL_MS
        ) {
          return true
        }
        return !(await hasFreeSpace(dataLocation(path), 0, 'backup'))
      }

      if (existsSync(workPathOf(path, 'mirror')) && (await isUnneeded())) {
        await this.#queueOf(path).run(
          async () => (await isUnneeded()) && removeTree(workPathOf(path, 'mirror')),
        )
      }
    }

    await this.quarantined.track(mirrored)
    await this.quarantined.scan()
  }

  /**
   * Deletes a DIR.aside-TIME directory. It waits for a running directory swap of that volume, which may still need it.
   */
  discard(path: string, signal: AbortSignal): Promise<void> {
    return this.#queueOf(path.replace(QUARANTINE_SUFFIX, '')).run(async () => {
      if (!(await this.quarantined.scan()).includes(path)) {
        throw new VolumeError(
          `${path} is not an old copy of a volume that muster set aside during a restore or move`,
          'see `muster volume list --set-aside`',
        )
      }
      await this.#delete(path, signal)
      await this.quarantined.scan()
    })
  }

  async #delete(path: string, signal: AbortSignal): Promise<void> {
    await this.requireUnused(path)
    await requireNoMounts(path, 'unmount it first')
    // Delete the volume data with `rm -rf`, because the `removeTree` helper would skip nested btrfs subvolumes.
    await runTool('rm', ['-rf', '--', path], { signal, isUrgent: false })
  }

  #queueOf(path: string): SerialQueue {
    const queue = this.#queues.get(path) ?? new SerialQueue()
    this.#queues.set(path, queue)
    return queue
  }

  #queued<Request extends { readonly path: string }, Result>(
    job: (request: Request, signal: AbortSignal) => Promise<Result>,
    { allowsFence = false } = {},
  ) {
    return async (request: Request, signal: AbortSignal): Promise<Result> => {
      const path = await resolveVolumePath(request.path)
      return await this.#queueOf(path).run(async () => {
        signal.throwIfAborted()
        if (!allowsFence) requireUnfenced(path)
        return await job({ ...request, path }, signal)
      })
    }
  }

  /** Backs up a volume with restic. The result's `misfit` says why the backup may be inconsistent (kind `unfit`). */
  async #save(
    { path, repository, method, about: snapshotInfo, isUrgent }: VolumeCallRequest<'save'>,
    signal: AbortSignal,
  ): Promise<SaveResult> {
    const jobOptions = { signal, isUrgent }
    const { restoresSparse } = await requireRestic(jobOptions)
    await requireDisks(path, workPathOf(path, 'mounts'))
    await markKnown(path)
    if (method.kind === 'stopped') await this.requireUnused(path)

    const inconsistency =
      method.kind === 'dump'
        ? await missingDumpReason(
            path,
            method,
            this.#lastCheckedAt.get(path) ?? this.#clock.now(),
            jobOptions,
          )
        : null
    if (method.kind === 'paused' && snapshotInfo.moment === undefined) {
      await this.#copy([path], method.pauseMs, undefined, jobOptions)
    }
    const { source, ...saved } =
      method.kind === 'paused'
        ? this.#requireCopy(path, snapshotInfo.moment)
        : ({
            source: path,
            kind: directCopyKind(method.kind, inconsistency),
            pausedMs: 0,
            misfit: inconsistency,
          } as const)

    const bytes = await measureDirectorySize(source, 'apparent', jobOptions)
    const diskBytes = await measureDirectorySize(source, 'allocated', jobOptions)
    // restic detects changes by timestamps, which miss mmap writes. A move must lose nothing, so it rereads all files.
    const distrustsTimes = method.kind === 'stopped'
    await saveDirectory(
      repository,
      source,
      { ...snapshotInfo, kind: saved.kind, bytes, diskBytes },
      { ...jobOptions, distrustsTimes },
    )

    // Check that the volume's disks are still mounted. If not, this throws, and the incomplete backup is discarded.
    await requireDisks(path, workPathOf(path, 'mounts'))
    // An old restic would restore sparse files at their full size, which may not fit on this disk.
    const isTooSparse =
      !restoresSparse && bytes > diskBytes && !(await hasFreeSpace(path, bytes - diskBytes, 'restore'))
    return { ...saved, bytes, diskBytes, isTooSparse, isEncrypted: await isOnEncryptedDisk(path) }
  }

  async #capture(request: VolumeCallRequest<'capture'>, signal: AbortSignal): Promise<null> {
    const { moment, pauseMs, isUrgent } = request
    // The queues are entered in the order of their paths, so that two calls cannot wait for each other.
    const paths = [...new Set(await Array.fromAsync(request.paths, resolveVolumePath))].toSorted()

    const enterQueues = async ([path, ...others]: readonly string[]): Promise<void> => {
      if (path === undefined) return await this.#copy(paths, pauseMs, moment, { signal, isUrgent })
      await this.#queued(async () => {
        await requireDisks(path, workPathOf(path, 'mounts'))
        await markKnown(path)
        await enterQueues(others)
      })({ path }, signal)
    }

    await enterQueues(paths)
    return null
  }

  /** Makes consistent copies of the volumes in one pause. If that fails, restic reads the live volumes instead. */
  async #copy(
    paths: readonly string[],
    pauseMs: number,
    moment: string | undefined,
    jobOptions: JobOptions,
  ): Promise<void> {
    const volumes = paths.map((volume) => ({ volume, directory: workPathOf(volume, 'mirror') }))
    const { pauseWriters } = this
    const options = {
      ...jobOptions,
      volumes,
      pauseMs,
      pauseWriters,
      clock: this.#clock,
    }
    const copyWithinRoom = (
      [path, ...others]: readonly string[],
      signal: AbortSignal,
    ): ReturnType<typeof copyConsistently> =>
      path === undefined
        ? copyConsistently({ ...options, signal })
        : withFreeSpaceGuard(workPathOf(path), 'backup', signal, (guarded) => copyWithinRoom(others, guarded))

    for (const path of paths) this.#copies.delete(path)
    try {
      await this.#listMirrors(paths)
      const { paths: sources, pausedMs } = await copyWithinRoom(paths, jobOptions.signal)
      for (const [index, source] of sources.entries()) {
        const copy = { source, kind: 'consistent', pausedMs, misfit: null } as const
        this.#copies.set(paths[index] ?? '', { moment, copy })
      }
    } catch (error) {
      jobOptions.signal.throwIfAborted()
      const inconsistency = `${error instanceof NoSpaceError ? 'there is no room for a copy: ' : ''}${errorText(error)}`
      for (const { volume, directory } of volumes) {
        if (!(error instanceof InconsistentCopy)) await removeTree(directory)
        const misfit = inconsistency.slice(0, 1_000)
        this.#copies.set(volume, { moment, copy: { source: volume, kind: 'unfit', pausedMs: 0, misfit } })
      }
    }
  }

  /** Adds the volumes to the list from which `sweep` finds the mirrors. */
  async #listMirrors(paths: readonly string[]): Promise<void> {
    const mirrored = (await readPaths(this.#mirrorsFile)).filter((path) =>
      existsSync(workPathOf(path, 'mirror')),
    )
    const unlisted = paths.filter((path) => !mirrored.includes(path))
    await makeDirectoryDurably(this.directory)
    if (unlisted.length > 0) await writeDurably(this.#mirrorsFile, [...mirrored, ...unlisted].join('\n'))
  }

  /** Throws if the copy of that moment is gone, because the daemon has restarted or another backup has replaced it. */
  #requireCopy(path: string, moment: string | undefined): PreparedCopy {
    const last = this.#copies.get(path)
    if (last !== undefined && last.moment === moment && existsSync(last.copy.source)) return last.copy
    throw new VolumeError(
      `the copy of ${path} that was made together with the pod’s other volumes is gone`,
      'try again',
    )
  }

  /** Moves the restored data into the volume's place. Returns where the previous data was set aside, if anywhere. */
  async #swap({ path, order: requestId }: VolumeCallRequest<'swap'>): Promise<string | null> {
    const incoming = workPathOf(path, 'incoming', requestId)
    const [restored] = await readdir(incoming)
    // If the staging directory is empty, an earlier call has already moved the restored data into place.
    if (restored === undefined) return null

    await this.requireUnused(path)
    await markKnown(path)
    const previousDataPath = await this.quarantined.add(path, this.#clock.now(), { reason: 'replaced' })

    let isInPlace = false
    try {
      await rename(join(incoming, restored), path)
      isInPlace = true
      await syncDirectory(dirname(path))
      await syncDirectory(incoming)
      await rm(workPathOf(path, 'mounts'), { force: true })
    } catch (error) {
      // The server restarts the app after an error, so the previous data must be back in its place.
      if (isInPlace) await rename(path, join(incoming, restored)).catch(() => undefined)
      if (previousDataPath !== null) await restoreQuarantinedCopy(previousDataPath, path, error)
      await this.quarantined.scan().catch(() => undefined)
      throw error
    }
    if (previousDataPath === null) return null

    // An empty directory, as that of a new volume, is not worth keeping. rmdir fails on any other.
    return await rmdir(previousDataPath).then(
      () => null,
      () => previousDataPath,
    )
  }

  async requireUnused(path: string): Promise<void> {
    if (existsSync(path) && (await findWritingProcesses(path, this.#cgroups)).length > 0) {
      throw new VolumeError(`a pod still uses ${path}`, 'stop that pod, and try again')
    }
  }
}

/** Classifies a backup that reads the volume's files directly, without a mirror. */
function directCopyKind(
  method: 'dump' | 'live' | 'stopped',
  inconsistency: string | null,
): SaveResult['kind'] {
  if (inconsistency !== null) return 'unfit'
  return method === 'stopped' ? 'consistent' : method
}

/** Deletes a volume's working files. A standby copy stays, because a volume's former machine is often its standby. */
async function removeWorkFiles(path: string): Promise<void> {
  for (const name of (await nullIfMissing(readdir(workPathOf(path)))) ?? []) {
    if (name !== 'standby') await removeTree(workPathOf(path, name))
  }
  await rmdir(workPathOf(path)).catch(() => undefined)
}

async function markKnown(path: string): Promise<void> {
  await makeDirectoryDurably(workPathOf(path))
  if (!existsSync(workPathOf(path, 'known'))) await writeDurably(workPathOf(path, 'known'), '')
}

/** Empties the staging directory, and checks that the disk has room for the data of a restore or move. */
async function prepareIncoming(
  { path, bytes, diskBytes = bytes }: VolumeCallRequest<'clear'>,
  signal: AbortSignal,
): Promise<null> {
  const { restoresSparse } = await requireRestic({ signal, isUrgent: true })
  const requiredBytes = restoresSparse ? Math.min(bytes, diskBytes) : bytes
  await makeDirectoryDurably(workPathOf(path))
  await requireNoMounts(
    path,
    'muster cannot move a mount point aside for the restore: unmount it, or copy the files back with `muster volume get`',
  )

  await removeTree(workPathOf(path, 'incoming'))
  if (!(await hasFreeSpace(workPathOf(path), requiredBytes, 'restore'))) {
    await removeTree(workPathOf(path, 'mirror'))
  }
  await requireFreeSpace(workPathOf(path), requiredBytes, 'restore').catch((error: unknown) => {
    throw requiredBytes > diskBytes ? new NoSpaceError(errorText(error), SPARSE_HINT) : error
  })
  return null
}

async function downloadSnapshot(
  { path, repository, snapshot, order: requestId }: VolumeCallRequest<'fetch'>,
  cancelSignal: AbortSignal,
): Promise<null> {
  const partialPath = workPathOf(path, 'incoming', 'part')
  await makeDirectoryDurably(partialPath)
  try {
    await withFreeSpaceGuard(partialPath, 'restore', cancelSignal, (signal) =>
      restoreSnapshot(repository, snapshot, partialPath, { signal, isUrgent: true }),
    )

    // Check the untrusted restored data, because a symlink in place of the volume would expose a host
    // directory to the pod.
    const [topEntry, ...otherEntries] = await readdir(partialPath, { withFileTypes: true })
    if (!topEntry?.isDirectory() || otherEntries.length > 0) {
      throw new VolumeError(
        'cannot restore the backup: it must contain exactly one top-level directory',
        'choose another backup with --at',
      )
    }

    await runTool('sync', ['--file-system', partialPath], { signal: cancelSignal, isUrgent: true })
    await rename(partialPath, workPathOf(path, 'incoming', requestId))
    await syncDirectory(dirname(partialPath))
    return null
  } finally {
    await removeTree(partialPath)
  }
}
