/**
 * Keeps crash-consistent copies of volumes on their standby machines. A pass takes this path:
 *
 *     the volume's machine                                     its standby
 *     volume ──pause──▶ outgoing mirror ──changes, by rsync──▶ received pass ──commit──▶ standby copy
 *
 * See outgoing-mirror.ts for the sender's files, and copy-store.ts for the standby's.
 */
import { randomUUID } from 'node:crypto'
import { basename, join } from 'node:path'
import { makeDirectoryDurably, writeDurably } from '../../../host/base/files/durable-file.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import type { PeerCallHandler } from '../../../host/net/rpc/call.ts'
import type { PeerClient } from '../../../host/net/rpc/peers.ts'
import type { Machine } from '../core/record.ts'
import { VolumeError } from '../errors.ts'
import { NoSpaceError, withFreeSpaceGuard } from '../free-space.ts'
import { SECOND_PASS_AFTER_MS } from '../machine/consistent-copy.ts'
import { requireDisks } from '../machine/mounted-disks.ts'
import { addPaths, readPaths } from '../machine/path-list.ts'
import { rsyncTo } from '../machine/transfer.ts'
import type { Writers } from '../machine/unchanged.ts'
import { resolveVolumePath, workPathOf } from '../machine/volume-machine.ts'
import { type JobOptions, removeTree } from '../tools.ts'
import { extendAncestry } from './ancestry.ts'
import {
  COMMIT_CALL,
  handleCopyCall,
  PASS_FILES,
  type PassId,
  RECEIVE_CALL,
  sendCopyCall,
} from './copy-calls.ts'
import { CopyStore, type CopyStoreOptions } from './copy-store.ts'
import { OutgoingMirror } from './outgoing-mirror.ts'
import { PathQueues } from './path-queues.ts'

export interface CopyJob {
  readonly pairing: string
  readonly paths: readonly string[]
  readonly to: Machine
  /** The longest allowed pause of the volumes' pods. */
  readonly pauseMs: number
}

export interface StandbyCopiesOptions extends CopyStoreOptions {
  readonly send: PeerClient['send']
}

/** The sender's state for one volume. */
interface Outgoing {
  readonly path: string
  readonly mirror: OutgoingMirror
  /** The newest pass that was started. */
  pass: PassId
  /** The pairing and the number of the newest pass that the standby has acknowledged. Null if a full pass is due. */
  acknowledged: { readonly pairing: string; readonly number: number } | null
  /** When the last pass ended, in monotonic milliseconds. */
  usedAt: number
}

/** An outgoing mirror is deleted once no pass has used it for this long. */
const UNUSED_MIRROR_TTL_MS = 30 * 60_000

export class StandbyCopies {
  readonly peerCalls: readonly PeerCallHandler[]
  /** The copies that this machine keeps as a standby. */
  readonly store: CopyStore
  readonly #options: StandbyCopiesOptions
  readonly #outgoing = new Map<string, Outgoing>()
  readonly #queues = new PathQueues()
  /** This file lists the paths of the volumes that have an outgoing mirror, one per line. */
  readonly #mirrorsFile: string
  readonly #mirrorsWrites = new SerialQueue()
  readonly #startedAt: number

  constructor(options: StandbyCopiesOptions) {
    this.#options = options
    this.store = new CopyStore(options)
    this.#mirrorsFile = join(options.machine.directory, 'outgoing-mirrors')
    this.#startedAt = options.clock.monotonic()
    this.peerCalls = [
      handleCopyCall(RECEIVE_CALL, (...call) => this.store.receive(...call)),
      handleCopyCall(COMMIT_CALL, (...call) => this.store.commit(...call)),
    ]
  }

  /**
   * Makes one pass. Resolves once the standby durably has the volumes as they were at `takenAt`, in this machine's
   * monotonic time. If nothing has changed, no pod is paused, and the standby only confirms that it has the copies.
   */
  send(job: CopyJob, signal: AbortSignal): Promise<{ takenAt: number; pausedMs: number }> {
    return this.#queues.run(job.paths, async () => {
      const volumes = await Array.fromAsync(job.paths, (path) => this.#outgoingOf(path))
      try {
        const mirrors = volumes.map(({ mirror }) => mirror)
        const taken = await this.#updateMirrors(mirrors, job.pauseMs, { signal, isUrgent: true })

        // The second attempt makes a full pass for the volumes whose changes the standby could not use.
        if ((await this.#transfer(volumes, job, signal)) || (await this.#transfer(volumes, job, signal)))
          return taken
        throw new VolumeError(
          `${job.to.name} did not receive a complete copy`,
          `see \`muster logs\` on ${job.to.name}, and check its disk`,
        )
      } catch (error) {
        // This machine's own disk is nearly full, so the app needs the space more.
        if (error instanceof NoSpaceError) for (const path of job.paths) await this.#removeMirror(path)
        throw error
      } finally {
        for (const volume of volumes) volume.usedAt = this.#options.clock.monotonic()
      }
    })
  }

  /** Makes the last pass, which misses no write. Throws if a pod still uses one of the volumes. */
  async sendFinal(job: CopyJob, signal: AbortSignal): Promise<void> {
    const requireUnused = async (): Promise<void> => {
      for (const path of job.paths) await this.#options.machine.requireUnused(await resolveVolumePath(path))
    }
    await requireUnused()
    await this.send(job, signal)
    await requireUnused()
  }

  /** Retires a volume that has moved away with all its data. Its directory becomes the seed of a later standby copy. */
  async keepAsSeed(path: string, isCreatedOnMount: boolean): Promise<void> {
    const { machine } = this.#options
    await this.#queues.run([path], async () => {
      await machine.whileUnused(path, (directory) => this.store.keepAsSeed(path, directory))
      this.#outgoing.delete(path)
      // The app is waiting, so the later job `retire` deletes the mirrors.
      await machine.handlers.retire(
        { path, isCreatedOnMount, keepsWorkFiles: true },
        new AbortController().signal,
      )
    })
  }

  /** Deletes the outgoing mirrors that no pass uses any more. */
  async sweep(): Promise<void> {
    const isUnused = (path: string): boolean =>
      this.#options.clock.monotonic() - (this.#outgoing.get(path)?.usedAt ?? this.#startedAt) >
      UNUSED_MIRROR_TTL_MS

    for (const path of (await readPaths(this.#mirrorsFile)).filter(isUnused)) {
      await this.#queues.run([path], async () => {
        if (!isUnused(path)) return
        await this.#removeMirror(path)
        await this.#mirrorsWrites.run(async () => {
          const others = (await readPaths(this.#mirrorsFile)).filter((other) => other !== path)
          await writeDurably(this.#mirrorsFile, others.join('\n'))
        })
      })
    }
  }

  async #removeMirror(path: string): Promise<void> {
    this.#outgoing.delete(path)
    await removeTree(workPathOf(await resolveVolumePath(path), 'outgoing'))
  }

  async #outgoingOf(path: string): Promise<Outgoing> {
    const volume = await resolveVolumePath(path)
    let outgoing = this.#outgoing.get(path)
    if (outgoing?.mirror.volume !== volume) {
      await this.#mirrorsWrites.run(() => addPaths(this.#mirrorsFile, [path]))
      const mirror = new OutgoingMirror(volume, workPathOf(volume, 'outgoing'), this.#options.clock)
      outgoing = { path, mirror, pass: newSeries(), acknowledged: null, usedAt: 0 }
      this.#outgoing.set(path, outgoing)
    }
    outgoing.usedAt = Number.POSITIVE_INFINITY
    return outgoing
  }

  /** Makes all mirrors equal to their volumes as of one moment. */
  async #updateMirrors(
    mirrors: readonly OutgoingMirror[],
    pauseMs: number,
    jobOptions: JobOptions,
  ): Promise<{ takenAt: number; pausedMs: number }> {
    const { machine, clock } = this.#options
    const volumes = mirrors.map(({ volume }) => volume)
    const requireAllDisks = async (): Promise<void> => {
      for (const volume of volumes) await requireDisks(volume, workPathOf(volume, 'mounts'))
    }

    let takenAt = clock.monotonic()
    await requireAllDisks()
    const areCurrent = await Array.fromAsync(mirrors, (mirror) => mirror.isCurrent(jobOptions))
    if (!areCurrent.includes(false)) {
      await requireAllDisks()
      return { takenAt, pausedMs: 0 }
    }

    const writers: Writers = {
      kind: 'running',
      pause: (job) => machine.pauseWriters(volumes, pauseMs, jobOptions, job),
    }
    const precopy = async (): Promise<void> => {
      for (const mirror of mirrors) {
        await makeDirectoryDurably(mirror.directory)
        await withFreeSpaceGuard(mirror.directory, 'backup', jobOptions.signal, (signal) =>
          mirror.precopy(writers, { ...jobOptions, signal }),
        )
      }
    }
    await precopy()
    if (clock.monotonic() - takenAt > SECOND_PASS_AFTER_MS) {
      for (const mirror of mirrors) await mirror.readVolume(jobOptions)
      await precopy()
    }

    const pausedMs = await machine.pauseWriters(volumes, pauseMs, jobOptions, async (pods, pausedOptions) => {
      takenAt = clock.monotonic()
      const haveCopied = await Array.fromAsync(mirrors, (mirror) => mirror.copyRemaining(pods, pausedOptions))
      // If nothing was copied, the listings have already shown that the mirrors equal the volumes.
      if (haveCopied.includes(true))
        for (const mirror of mirrors) await mirror.requireUnchanged(pausedOptions)
    })

    await requireAllDisks()
    for (const mirror of mirrors) await mirror.finish(jobOptions)
    return { takenAt, pausedMs }
  }

  /** Sends the mirrors' changes and commits them. Returns false if a volume needs a full pass instead. */
  async #transfer(volumes: readonly Outgoing[], job: CopyJob, signal: AbortSignal): Promise<boolean> {
    const { pairing, to } = job
    for (const volume of volumes) {
      const { mirror, acknowledged } = volume
      const hasBase = acknowledged?.pairing === pairing
      if (hasBase && !mirror.hasChanges) continue
      if (!hasBase || !(await this.#upload(volume, acknowledged.number, job, signal))) {
        await this.#upload(volume, null, job, signal)
      }
    }

    const request = {
      pairing,
      volumes: volumes.map(({ path, pass, mirror }) => ({ path, pass, digest: mirror.digest })),
    }
    const outdated = await sendCopyCall(this.#options.send, to, COMMIT_CALL, request, signal)
    for (const volume of volumes) {
      if (outdated.includes(volume.path)) volume.acknowledged = null
      if (outdated.length > 0) continue
      volume.acknowledged = { pairing, number: volume.pass.number }
      volume.mirror.acknowledge()
    }
    return outdated.length === 0
  }

  /** Uploads the changes since a pass, or with null all files. Returns false if the standby does not have that pass. */
  async #upload(
    volume: Outgoing,
    since: number | null,
    { pairing, to }: CopyJob,
    signal: AbortSignal,
  ): Promise<boolean> {
    const { path, mirror } = volume
    if (since === null) volume.acknowledged = null
    volume.pass = since === null ? newSeries() : { ...volume.pass, number: volume.pass.number + 1 }
    const { input, ...packed } =
      since === null ? await mirror.packAll({ signal, isUrgent: true }) : await mirror.packChanges(signal)

    const ancestry = await extendAncestry(mirror.volume, pairing)
    const request = {
      ...packed,
      pairing,
      path,
      name: basename(mirror.volume),
      pass: volume.pass,
      since,
      ...ancestry.fields,
    }
    const receiver = await sendCopyCall(this.#options.send, to, RECEIVE_CALL, request, signal)
    if (receiver === null) return false
    await ancestry.store()

    const args =
      since === null
        ? ['--delete', '--ignore-times', PASS_FILES.files]
        : ['--size-only', '--from0', '--files-from=-', './']
    await rsyncTo({ ...receiver, host: to.address }, args, {
      signal,
      isUrgent: true,
      cwd: mirror.directory,
      input,
    })
    return true
  }
}

const newSeries = (): PassId => ({ series: randomUUID(), number: 0 })
