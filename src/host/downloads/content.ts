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
import { checksumMismatch, problemOf } from './errors.ts'
import { FILE_PROTOCOL } from './file-protocol.ts'
import type { OriginOptions } from './origin.ts'
import type { PartialFile } from './partial-file.ts'
import { type FileStatus, type ServedFile, serveFiles } from './serve-files.ts'
import { ContentStore } from './store.ts'

export type { ContentNetwork, Progress } from './download-options.ts'

/** The maximum number of concurrent downloads. More would only compete for bandwidth. */
const CONCURRENT_DOWNLOADS_MAX = 2
/** How long an uploaded file is kept although nothing needs it. Its command may still be waiting for a confirmation. */
export const UPLOAD_KEPT_MS = 24 * 3_600_000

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
  readonly similar?: readonly string[]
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
  withhold(sha256: string): void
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
  take(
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
  facts(): readonly { readonly artefact: Artefact; readonly progress: Progress }[]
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
  waiting: number
}

export async function startContent(options: ContentOptions): Promise<Content> {
  const store = await ContentStore.open(options.directory)
  const sending = new ByteRateLimit(options.bytesPerSecond)
  const receiving = new ByteRateLimit(options.bytesPerSecond)
  const downloads = new Map<string, ActiveDownload>()
  /** The monotonic time until which each adopted file is exempt from garbage collection. */
  const pinned = new Map<string, number>()
  const offered = new Set<string>()
  const collections = new Set<Promise<string[]>>()
  const withheld = new Set<string>()
  const stopping = new AbortController()
  const throttle = new LogThrottle()
  const queue = new Set<() => void>()
  let active = 0
  const wanted = new Map<ArtefactOwner, readonly string[]>()
  let network: ContentNetwork | null = null

  const open = async (sha256: string): Promise<ServedFile | null> => {
    try {
      return await store.whole(sha256)
    } catch (error) {
      options.log('warn', 'content.unreadable', { sha256, message: String(error) })
      return null
    }
  }

  const fileStatus = async (
    { file: sha256 }: { readonly file: string },
    peer: NodeId,
  ): Promise<FileStatus> => {
    const isWithheld = withheld.has(sha256) && network?.mayHaveManifests(peer) !== true
    const given = isWithheld ? null : await open(sha256)
    const nothing = { given, wants: false, asks: false, follows: false, failed: false, wrong: null }
    return given === null && !isWithheld ? (downloads.get(sha256)?.download.status ?? nothing) : nothing
  }

  const onBreach = (peer: NodeId, why: string): void => {
    options.count('content.breach')
    if (throttle.mayLog(peer, performance.now())) options.log('warn', 'content.breach', { peer, why })
  }

  /** Waits until a download may start. A cancelled download leaves the queue at once, and then ends by itself. */
  const acquire = (signal: AbortSignal): Promise<void> =>
    new Promise((resolve) => {
      const start = (): void => {
        signal.removeEventListener('abort', start)
        queue.delete(start)
        active += 1
        resolve()
      }

      if (active < CONCURRENT_DOWNLOADS_MAX) return start()
      queue.add(start)
      signal.addEventListener('abort', start)
    })

  const release = (): void => {
    active -= 1
    const [next] = queue
    if (active < CONCURRENT_DOWNLOADS_MAX) next?.()
  }

  const pin = (sha256: string, retentionMs = Number.POSITIVE_INFINITY): void => {
    pinned.set(sha256, Math.max(pinned.get(sha256) ?? 0, performance.now() + retentionMs))
  }

  const collect = async (): Promise<string[]> => {
    if (ARTEFACT_OWNERS.some((owner) => !wanted.has(owner))) return []
    for (const [sha256, until] of pinned) if (until <= performance.now()) pinned.delete(sha256)
    const kept = [...wanted.values()].flat()
    const collection = store.collect(new Set([...kept, ...pinned.keys(), ...offered, ...downloads.keys()]))
    collections.add(collection)
    const gone = await collection.finally(() => collections.delete(collection))
    for (const sha256 of gone) options.log('info', 'content.removed', { sha256 })
    return gone
  }

  /**
   * Copies a local file into the download cache, unless it is already there. The caller must first mark the checksum as
   * in use, or the cache's garbage collection could delete the copy.
   */
  const ensureCopy = async (sha256: string, path: string): Promise<void> => {
    // Wait for running garbage collections of the store. They may have started before this file was marked as in use,
    // and could delete it after the check below.
    await Promise.allSettled(collections)
    if ((await store.names()).whole.includes(sha256)) return
    const { found } = await store.adopt(path, sha256, stopping.signal)
    if (found !== sha256) throw checksumMismatch({ name: basename(path), sha256 }, path, found)
  }

  const begin = (artefact: Artefact, known: BlockIndex | null): ActiveDownload => {
    const { sha256 } = artefact
    const controller = new AbortController()
    const listeners = new Set<(progress: Progress) => void>()
    const download = new Download(artefact, controller.signal, {
      store,
      origin: options.origin,
      pace: receiving,
      known,
      network: () => network,
      makeRoom: async () => void (await collect()),
      onProgress: (progress) => {
        for (const listener of listeners) listener(progress)
      },
      log: (...line) => options.log(...line),
      count: (...what) => options.count(...what),
    })

    const run = async (): Promise<string> => {
      await acquire(controller.signal)
      try {
        return await download.run()
      } finally {
        release()
        downloads.delete(sha256)
      }
    }

    const entry: ActiveDownload = { download, controller, path: run(), listeners, waiting: 0 }
    entry.path.catch(() => undefined)
    downloads.set(sha256, entry)
    return entry
  }

  const join = async (entry: ActiveDownload, { signal, progress }: EnsureOptions): Promise<string> => {
    entry.waiting += 1
    if (progress !== undefined) entry.listeners.add(progress)
    const given = signal ?? stopping.signal
    const left = Promise.withResolvers<never>()
    const leave = (): void => left.reject(given.reason)
    given.addEventListener('abort', leave)
    if (given.aborted) leave()
    try {
      return await Promise.race([entry.path, left.promise])
    } finally {
      given.removeEventListener('abort', leave)
      if (progress !== undefined) entry.listeners.delete(progress)
      entry.waiting -= 1
      // Cancel the download when the last caller stops waiting. A later download resumes the partial file.
      if (entry.waiting === 0) entry.controller.abort(given.reason)
    }
  }

  const content: Content = {
    join: async (joined) => {
      network = joined
      const server = { pace: sending, fileStatus, mayHave: joined.isMember, onBreach }
      await serveFiles(joined.streams, { protocol: FILE_PROTOCOL, ...server })
    },
    ensure: async (given, ensuring = {}) => {
      const artefact = artefactSchema.parse(given)
      stopping.signal.throwIfAborted()
      ensuring.signal?.throwIfAborted()
      if ((await open(artefact.sha256)) !== null) return store.path(artefact.sha256)
      const { similar = [], signal = stopping.signal } = ensuring
      const known = similar.length === 0 ? null : await BlockIndex.of(similar, signal)
      stopping.signal.throwIfAborted()
      for (let entry = downloads.get(artefact.sha256); ; entry = downloads.get(artefact.sha256)) {
        if (entry === undefined) return await join(begin(artefact, known), ensuring)
        if (!entry.controller.signal.aborted) return await join(entry, ensuring)
        // The previous download of this file was cancelled. Wait for it to end before starting a new one.
        await entry.path.catch(() => undefined)
      }
    },
    adoptLocal: async (path, retentionMs) => {
      const own = path === store.path(basename(path)) ? store.known(basename(path)) : null
      if (own !== null) return { sha256: basename(path), size: own.bytes, url: null, name: basename(path) }
      const { found, size } = await store.adopt(path, null, stopping.signal)
      pin(found, retentionMs)
      // The cache's garbage collection may have deleted the new copy before the previous line marked it as in use. In
      // that case, copy the file again.
      await ensureCopy(found, path)
      return { sha256: found, size, url: null, name: basename(path) }
    },
    adoptPart: (part) => store.complete(part.sum(), part),
    adoptText: async (name, text, retentionMs) => {
      const bytes = Buffer.from(text)
      const sha256 = sha256Hex(bytes)
      withheld.add(sha256)
      pin(sha256, retentionMs)
      await Promise.allSettled(collections)
      await store.take({ name, sha256, size: bytes.length }, Readable.from([bytes]), stopping.signal)
      return { sha256, size: bytes.length, url: null, name }
    },
    adoptFromPeer: async ({ name, sha256 }, signal) => {
      withheld.add(sha256)
      pin(sha256, UPLOAD_KEPT_MS)
      await Promise.allSettled(collections)
      await content.ensure({ name, sha256, size: null, url: null }, { signal })
    },
    withhold: (sha256) => void withheld.add(sha256),
    offer: async (sha256, path) => {
      offered.add(sha256)
      await ensureCopy(sha256, path)
    },
    take: async (artefact, chunks, signal) => {
      return await store.take(artefact, chunks, AbortSignal.any([signal, stopping.signal]))
    },
    find: async (sha256) => ((await open(sha256)) === null ? null : store.path(sha256)),
    isShared: async (sha256) => !withheld.has(sha256) && (await open(sha256)) !== null,
    keep: async (sha256s, owner = 'distribution') => {
      wanted.set(owner, [...sha256s])
      if (owner === 'distribution') offered.clear()
      return await collect()
    },
    facts: () =>
      [...downloads.values()].map(({ download: { artefact, progress } }) => ({ artefact, progress })),
    problems: () =>
      [...downloads.values()].flatMap(({ download: { problem } }) =>
        problem === null ? [] : [problemOf(problem)],
      ),
    stop: async () => {
      const reason = new Error('content has stopped')
      stopping.abort(reason)
      const all = [...downloads.values()]
      for (const { controller } of all) controller.abort(reason)
      await Promise.allSettled(all.map(({ path }) => path))
      await store.close()
    },
  }
  return content
}
