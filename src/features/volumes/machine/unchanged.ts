/**
 * Decides whether a file is unchanged since it was copied, for backups, moves and standby copies.
 *
 * A file is unchanged if it still has the stamp (inode, size and ctime) with which it was copied, and if that stamp was
 * *reliable*: no write could change the file without changing the stamp. Time alone proves nothing, because Linux sets
 * ctime when a write begins. muster therefore passes a *barrier* after it has listed a file, and before it reads it:
 *
 * - The pods are frozen. A freeze completes only once their running system calls have returned.
 * - Asynchronous direct writes outlive their system call, so the disk must be seen without a write in progress.
 * - ctime advances in ticks, so the file system's clock must have left the tick of the file's ctime.
 * - A write to a dirty page of a shared mapping sets no ctime, so a mapped file must be flushed.
 *
 * A file that fails one of these checks is copied again the next time. Processes outside the pods are not covered.
 */
import { mkdtempDisposable, open, stat, statfs } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { makeDirectoryDurably } from '../../../host/base/files/durable-file.ts'
import type { JobOptions } from '../tools.ts'
import { SAFE_READ_FLAGS } from './patch-file.ts'
import { type Entry, filterInSlices, forEachInSlices, joinRawPath } from './tree.ts'
import { findSilentWrites, type SilentWrites } from './writers.ts'

/** The pods that can write to a volume. Either the caller keeps them frozen, or they run and can be paused briefly. */
export type Writers =
  | { readonly kind: 'frozen'; readonly pods: readonly string[] }
  | { readonly kind: 'running'; pause(job: (pods: readonly string[]) => Promise<void>): Promise<unknown> }

interface Barrier extends SilentWrites {
  /** The ctime that a write would have got at the barrier, in milliseconds. */
  readonly time: number
}

/**
 * The `statfs` types of ext4, XFS and btrfs. They write-protect the mapped pages of a file when they flush it, and the
 * next write to such a page updates the file's ctime.
 */
const MAPPED_WRITES_TRACKED_BY: readonly number[] = [0xef53, 0x58465342, 0x9123683e]
/** The tick of the coarsest file systems, whose timestamps have no fraction of a second. */
const COARSE_TICK_MS = 2_000

/** Remembers which files of a volume one copy has. */
export class CopiedFiles {
  /** The reliable stamps, by path. */
  readonly stamps = new Map<string, string>()
  readonly #volume: string

  constructor(volume: string) {
    this.#volume = volume
  }

  isUnchanged({ path, stamp }: Entry): boolean {
    return this.stamps.get(path) === stamp
  }

  /** Call this before a file's copy is deleted, and if `copy` has skipped the file. */
  forget(path: string): void {
    this.stamps.delete(path)
  }

  /** Passes a barrier, and runs `copy`, which must copy the listed files. If it throws, they all count as changed. */
  async update(
    entries: readonly Entry[],
    writers: Writers,
    jobOptions: JobOptions,
    copy: () => Promise<void>,
  ): Promise<void> {
    await forEachInSlices(entries, ({ path }) => this.forget(path))
    const reliable =
      entries.length === 0 ? [] : await findReliable(this.#volume, entries, writers, jobOptions)
    await copy()
    await forEachInSlices(reliable, ({ path, stamp }) => this.stamps.set(path, stamp))
  }
}

async function findReliable(
  volume: string,
  entries: readonly Entry[],
  writers: Writers,
  jobOptions: JobOptions,
): Promise<Entry[]> {
  const barrier = await passBarrier(volume, writers, jobOptions)
  if (barrier === null) return []
  const { time, inFlight } = barrier

  // A flush can take long, so it is never part of a pause.
  const mapped = new Set(barrier.mapped)
  if (writers.kind === 'running') {
    for (const entry of await filterInSlices(
      entries,
      ({ type, inode }) => type === 'f' && mapped.has(inode),
    )) {
      jobOptions.signal.throwIfAborted()
      if (await flushMappedFile(joinRawPath(volume, entry.path), entry)) mapped.delete(entry.inode)
    }
  }

  return await filterInSlices(
    entries,
    ({ type, inode, changedAt }) =>
      hasLeftTick(changedAt, time) && (type !== 'f' || !(mapped.has(inode) || inFlight.has(inode))),
  )
}

/** Returns null if the pods could not be paused, and `writers` has not thrown for that. */
async function passBarrier(
  volume: string,
  writers: Writers,
  jobOptions: JobOptions,
): Promise<Barrier | null> {
  let barrier: Barrier | null = null
  const observe = async (pods: readonly string[]): Promise<void> => {
    barrier = {
      ...(await findSilentWrites(volume, pods, { ...jobOptions, isUrgent: true })),
      time: await readFileClock(volume),
    }
  }
  await (writers.kind === 'frozen' ? observe(writers.pods) : writers.pause(observe))
  return barrier
}

/**
 * Whether a write after `time` gets another ctime than `changedAt`. A ctime after `time` means that the clock has been
 * set back. It will pass that ctime again, but only whole seconds can then be repeated exactly.
 */
export const hasLeftTick = (changedAt: number, time: number): boolean =>
  changedAt % 1_000 === 0 ? time - changedAt >= COARSE_TICK_MS : Math.abs(time - changedAt) > 0.5

/** Reads the clock that sets ctime, which lags behind the wall clock, by creating a directory next to the volume. */
async function readFileClock(volume: string): Promise<number> {
  const parent = join(dirname(volume), '.muster')
  await makeDirectoryDurably(parent)
  await using probe = await mkdtempDisposable(join(parent, '.clock-'))
  return (await stat(probe.path)).ctimeMs
}

/** Flushes a file, and returns whether the next write through a mapping will then update its ctime. */
async function flushMappedFile(path: Buffer, { inode }: Entry): Promise<boolean> {
  await using file = await open(path, SAFE_READ_FLAGS).catch(() => null)
  if (file === null || String((await file.stat({ bigint: true })).ino) !== inode) return false
  await file.datasync()
  return MAPPED_WRITES_TRACKED_BY.includes((await statfs(`/proc/self/fd/${file.fd}`)).type)
}
