/** Distributes binaries and images: a file is downloaded once from its origin URL, then shared between peers. */
import { basename } from 'node:path'
import { Readable } from 'node:stream'
import type { NodeId } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { type Artefact, artefactSchema } from '../../core/file-sources.ts'
import { sha256Hex } from '../base/files/checksum.ts'
import { LogThrottle } from '../base/log/log-throttle.ts'
import { BlockIndex } from './blocks/block-index.ts'
import { ByteRateLimit } from './byte-rate-limit.ts'
import { Download } from './download.ts'
import type { ContentNetwork, LogAndCount, Progress } from './download-options.ts'
import { DownloadSlots } from './download-slots.ts'
import { checksumMismatch, contentErrorToProblem } from './errors.ts'
import { FILE_PROTOCOL } from './file-protocol.ts'
import type { OriginOptions } from './origin.ts'
import type { PartialFile } from './partial-file.ts'
import { type FileStatus, type ServedFile, serveFiles } from './serve-files.ts'
import { ContentStore } from './store.ts'

export type { ContentNetwork, Progress } from './download-options.ts'

/** How long an uploaded file is kept although nothing needs it. Its command may still be waiting for a confirmation. */
export const UNUSED_UPLOAD_TTL_MS = 24 * 3_600_000

export interface ContentOptions extends LogAndCount {
  /** A dedicated subdirectory of the state directory that stores the files. */
  readonly directory: string
  /** The bandwidth limit, applied separately to sending and receiving. Null means unlimited. */
  readonly bytesPerSecond: number | null
  readonly origin: OriginOptions
}

export interface EnsureOptions {
  readonly signal?: AbortSignal
  readonly progress?: (progress: Progress) => void
  /** Paths of similar local files, such as older images. Peers send only the blocks that these files lack. */
  readonly similarFiles?: readonly string[]
}

export interface Content {
  join(network: ContentNetwork): Promise<void>
  /** Downloads the artefact if needed and returns its path. Errors are retried and reported in {@link problems}. */
  ensure(artefact: Artefact, options?: EnsureOptions): Promise<string>
  /** Copies a local file into the store, where peers can download it. */
  adoptLocal(path: string, retentionMs?: number): Promise<Artefact>
  /**
   * Moves a completely written file into the artefact store, which must be on the same file system. The store may
   * delete the file again unless its checksum is passed to {@link keep}.
   */
  adoptPart(part: PartialFile): Promise<void>
  /** Stores the text of a Kubernetes manifest. Servers can download it, but agents cannot. */
  adoptText(name: string, text: string, retentionMs?: number): Promise<Artefact>
  /** Downloads a newly uploaded Kubernetes manifest, which the plan does not list yet, from another server. */
  adoptFromPeer(manifest: Pick<Artefact, 'name' | 'sha256'>, signal: AbortSignal): Promise<void>
  /** Hides a stored file from agents, because it is a Kubernetes manifest and may contain Secrets. */
  hideFromAgents(sha256: string): void
  /**
   * Verifies a local k3s or k0s file, copies it into the store, and shares it with peers. The copy may be deleted once
   * a {@link keep} call for the `distribution` component omits its checksum.
   * @throws ContentError on an I/O error or a checksum mismatch
   */
  offer(sha256: string, path: string): Promise<void>
  /**
   * Stores a file from a stream, and shares it with peers for as long as it is listed in {@link keep}. The stream is
   * not read if the file is already stored.
   * @returns the actual checksum. On a mismatch, nothing was stored.
   */
  storeStream(
    artefact: { readonly name: string; readonly sha256: string; readonly size: number },
    chunks: AsyncIterable<Uint8Array>,
    signal: AbortSignal,
  ): Promise<string>
  find(sha256: string): Promise<string | null>
  /** Returns whether this machine has the complete file and serves it to every member. */
  isShared(sha256: string): Promise<boolean>
  /**
   * Declares which downloaded files a daemon component (`owner`) still needs. Once every component has done so,
   * unneeded files are deleted, except for running downloads. An adopted file also stays for its `retentionMs`, or by
   * default until the daemon stops.
   */
  keep(sha256s: Iterable<string>, owner?: ArtefactOwner): Promise<string[]>
  activeDownloads(): readonly { readonly artefact: Artefact; readonly progress: Progress }[]
  problems(): HostProblem[]
  stop(): Promise<void>
}

const ARTEFACT_OWNERS = ['distribution', 'os', 'bundles', 'apps'] as const
export type ArtefactOwner = (typeof ARTEFACT_OWNERS)[number]

interface ActiveDownload {
  readonly download: Download
  readonly controller: AbortController
  readonly path: Promise<string>
  readonly listeners: Set<(progress: Progress) => void>
  /** How many callers are waiting for this download. */
  waiterCount: number
}

export async function startContent(options: ContentOptions): Promise<Content> {
  return new ContentService(await ContentStore.open(options.directory), options)
}

/** The public members are arrow functions, because callers pass them on as callbacks. */
class ContentService implements Content {
  readonly #store: ContentStore
  readonly #options: ContentOptions
  readonly #sendRateLimit: ByteRateLimit
  readonly #receiveRateLimit: ByteRateLimit
  readonly #downloads = new Map<string, ActiveDownload>()
  readonly #slots = new DownloadSlots()
  /** The checksums that each component has declared with {@link keep}. */
  readonly #neededByOwner = new Map<ArtefactOwner, readonly string[]>()
  /** The monotonic time until which each adopted file is exempt from garbage collection. */
  readonly #pinnedUntil = new Map<string, number>()
  /** The files added with {@link offer}. They are kept until the `distribution` component next calls {@link keep}. */
  readonly #offeredFiles = new Set<string>()
  /** The checksums of the Kubernetes manifests, which only servers may download. */
  readonly #withheldFiles = new Set<string>()
  readonly #runningCollections = new Set<Promise<string[]>>()
  readonly #stopping = new AbortController()
  readonly #logThrottle = new LogThrottle()
  #network: ContentNetwork | null = null

  constructor(store: ContentStore, options: ContentOptions) {
    this.#store = store
    this.#options = options
    this.#sendRateLimit = new ByteRateLimit(options.bytesPerSecond)
    this.#receiveRateLimit = new ByteRateLimit(options.bytesPerSecond)
  }

  readonly join: Content['join'] = async (network) => {
    this.#network = network
    await serveFiles(network.streams, {
      protocol: FILE_PROTOCOL,
      rateLimit: this.#sendRateLimit,
      fileStatus: ({ file }, peer) => this.#fileStatus(file, peer),
      mayDownload: network.isMember,
      onProtocolViolation: (peer, reason) => this.#logProtocolViolation(peer, reason),
    })
  }

  readonly ensure: Content['ensure'] = async (requested, ensureOptions = {}) => {
    const artefact = artefactSchema.parse(requested)
    const { sha256 } = artefact
    this.#stopping.signal.throwIfAborted()
    ensureOptions.signal?.throwIfAborted()
    if ((await this.#openStored(sha256)) !== null) return this.#store.path(sha256)

    const { similarFiles = [], signal = this.#stopping.signal } = ensureOptions
    const localBlocks = similarFiles.length === 0 ? null : await BlockIndex.of(similarFiles, signal)
    this.#stopping.signal.throwIfAborted()

    for (;;) {
      const entry = this.#downloads.get(sha256)
      if (entry === undefined) {
        return await this.#waitForDownload(this.#startDownload(artefact, localBlocks), ensureOptions)
      }
      if (!entry.controller.signal.aborted) return await this.#waitForDownload(entry, ensureOptions)

      // The previous download of this file was cancelled. Wait for it to end before starting a new one.
      await entry.path.catch(() => undefined)
    }
  }

  readonly adoptLocal: Content['adoptLocal'] = async (path, retentionMs) => {
    const name = basename(path)
    const storedFile = path === this.#store.path(name) ? this.#store.alreadyVerified(name) : null
    if (storedFile !== null) return { sha256: name, size: storedFile.bytes, url: null, name }

    const { found: sha256, size } = await this.#store.adopt(path, null, this.#stopping.signal)
    this.#pin(sha256, retentionMs)
    // The cache's garbage collection may have deleted the new copy before the previous line marked it as in use. In
    // that case, copy the file again.
    await this.#ensureCopy(sha256, path)
    return { sha256, size, url: null, name }
  }

  readonly adoptPart: Content['adoptPart'] = (part) => this.#store.complete(part.checksum(), part)

  readonly adoptText: Content['adoptText'] = async (name, text, retentionMs) => {
    const bytes = Buffer.from(text)
    const sha256 = sha256Hex(bytes)
    this.#withheldFiles.add(sha256)
    this.#pin(sha256, retentionMs)

    await Promise.allSettled(this.#runningCollections)
    await this.#store.storeStream(
      { name, sha256, size: bytes.length },
      Readable.from([bytes]),
      this.#stopping.signal,
    )
    return { sha256, size: bytes.length, url: null, name }
  }

  readonly adoptFromPeer: Content['adoptFromPeer'] = async ({ name, sha256 }, signal) => {
    this.#withheldFiles.add(sha256)
    this.#pin(sha256, UNUSED_UPLOAD_TTL_MS)

    await Promise.allSettled(this.#runningCollections)
    await this.ensure({ name, sha256, size: null, url: null }, { signal })
  }

  readonly hideFromAgents: Content['hideFromAgents'] = (sha256) => {
    this.#withheldFiles.add(sha256)
  }

  readonly offer: Content['offer'] = async (sha256, path) => {
    this.#offeredFiles.add(sha256)
    await this.#ensureCopy(sha256, path)
  }

  readonly storeStream: Content['storeStream'] = async (artefact, chunks, signal) =>
    await this.#store.storeStream(artefact, chunks, AbortSignal.any([signal, this.#stopping.signal]))

  readonly find: Content['find'] = async (sha256) =>
    (await this.#openStored(sha256)) === null ? null : this.#store.path(sha256)

  readonly isShared: Content['isShared'] = async (sha256) =>
    !this.#withheldFiles.has(sha256) && (await this.#openStored(sha256)) !== null

  readonly keep: Content['keep'] = async (sha256s, owner = 'distribution') => {
    this.#neededByOwner.set(owner, [...sha256s])
    if (owner === 'distribution') this.#offeredFiles.clear()
    return await this.#collectGarbage()
  }

  readonly activeDownloads: Content['activeDownloads'] = () =>
    [...this.#downloads.values()].map(({ download: { artefact, progress } }) => ({ artefact, progress }))

  readonly problems: Content['problems'] = () =>
    [...this.#downloads.values()].flatMap(({ download: { problem } }) =>
      problem === null ? [] : [contentErrorToProblem(problem)],
    )

  readonly stop: Content['stop'] = async () => {
    const reason = new Error('content has stopped')
    this.#stopping.abort(reason)

    const downloads = [...this.#downloads.values()]
    for (const { controller } of downloads) controller.abort(reason)
    await Promise.allSettled(downloads.map(({ path }) => path))
    await this.#store.close()
  }

  /** Returns the complete, verified file, or null if it is missing or unreadable. */
  async #openStored(sha256: string): Promise<ServedFile | null> {
    try {
      return await this.#store.openVerified(sha256)
    } catch (error) {
      this.#options.log('warn', 'content.unreadable', { sha256, message: String(error) })
      return null
    }
  }

  /** Describes a file to a peer. A file that is withheld from that peer looks as if this machine did not know it. */
  async #fileStatus(sha256: string, peer: NodeId): Promise<FileStatus> {
    const isWithheld = this.#withheldFiles.has(sha256) && this.#network?.mayHaveManifests(peer) !== true
    const storedFile = isWithheld ? null : await this.#openStored(sha256)
    const idleStatus = {
      servedFile: storedFile,
      wants: false,
      asks: false,
      follows: false,
      failed: false,
      wrong: null,
    }
    if (storedFile !== null || isWithheld) return idleStatus
    return this.#downloads.get(sha256)?.download.status ?? idleStatus
  }

  #logProtocolViolation(peer: NodeId, reason: string): void {
    this.#options.count('content.breach')
    if (this.#logThrottle.mayLog(peer, performance.now())) {
      this.#options.log('warn', 'content.breach', { peer, why: reason })
    }
  }

  /** Exempts a file from garbage collection for at least `retentionMs`. */
  #pin(sha256: string, retentionMs = Number.POSITIVE_INFINITY): void {
    const previousExpiry = this.#pinnedUntil.get(sha256) ?? 0
    this.#pinnedUntil.set(sha256, Math.max(previousExpiry, performance.now() + retentionMs))
  }

  /** Deletes the unneeded files and returns their checksums. Does nothing until every owner has declared its needs. */
  async #collectGarbage(): Promise<string[]> {
    if (ARTEFACT_OWNERS.some((owner) => !this.#neededByOwner.has(owner))) return []

    for (const [sha256, expiresAt] of this.#pinnedUntil) {
      if (expiresAt <= performance.now()) this.#pinnedUntil.delete(sha256)
    }
    const filesInUse = new Set([
      ...[...this.#neededByOwner.values()].flat(),
      ...this.#pinnedUntil.keys(),
      ...this.#offeredFiles,
      ...this.#downloads.keys(),
    ])

    const collection = this.#store.collectGarbage(filesInUse)
    this.#runningCollections.add(collection)
    const removedFiles = await collection.finally(() => this.#runningCollections.delete(collection))

    for (const sha256 of removedFiles) this.#options.log('info', 'content.removed', { sha256 })
    return removedFiles
  }

  /**
   * Copies a local file into the download cache, unless it is already there. The caller must first mark the checksum as
   * in use, or the cache's garbage collection could delete the copy.
   */
  async #ensureCopy(sha256: string, path: string): Promise<void> {
    // Wait for running garbage collections of the store. They may have started before this file was marked as in use,
    // and could delete it after the check below.
    await Promise.allSettled(this.#runningCollections)
    if ((await this.#store.names()).complete.includes(sha256)) return

    const { found: actualSha256 } = await this.#store.adopt(path, sha256, this.#stopping.signal)
    if (actualSha256 !== sha256) throw checksumMismatch({ name: basename(path), sha256 }, path, actualSha256)
  }

  #startDownload(artefact: Artefact, localBlocks: BlockIndex | null): ActiveDownload {
    const controller = new AbortController()
    const listeners = new Set<(progress: Progress) => void>()
    const download = new Download(artefact, controller.signal, {
      store: this.#store,
      origin: this.#options.origin,
      rateLimit: this.#receiveRateLimit,
      localBlocks,
      network: () => this.#network,
      freeDiskSpace: async () => void (await this.#collectGarbage()),
      onProgress: (progress) => {
        for (const listener of listeners) listener(progress)
      },
      log: (...args) => this.#options.log(...args),
      count: (...args) => this.#options.count(...args),
    })

    const path = this.#runInSlot(download, controller.signal)
    path.catch(() => undefined)

    const entry: ActiveDownload = { download, controller, path, listeners, waiterCount: 0 }
    this.#downloads.set(artefact.sha256, entry)
    return entry
  }

  async #runInSlot(download: Download, signal: AbortSignal): Promise<string> {
    await this.#slots.acquire(signal)
    try {
      return await download.run()
    } finally {
      this.#slots.release()
      this.#downloads.delete(download.artefact.sha256)
    }
  }

  /** Waits for a download that several callers may share, and returns the file's path. */
  async #waitForDownload(entry: ActiveDownload, { signal, progress }: EnsureOptions): Promise<string> {
    entry.waiterCount += 1
    if (progress !== undefined) entry.listeners.add(progress)

    const callerSignal = signal ?? this.#stopping.signal
    const aborted = Promise.withResolvers<never>()
    const onAbort = (): void => aborted.reject(callerSignal.reason)
    callerSignal.addEventListener('abort', onAbort)
    if (callerSignal.aborted) onAbort()

    try {
      return await Promise.race([entry.path, aborted.promise])
    } finally {
      callerSignal.removeEventListener('abort', onAbort)
      if (progress !== undefined) entry.listeners.delete(progress)
      entry.waiterCount -= 1
      // Cancel the download when the last caller stops waiting. A later download resumes the partial file.
      if (entry.waiterCount === 0) entry.controller.abort(callerSignal.reason)
    }
  }
}
