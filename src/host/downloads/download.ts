/**
 * Downloads one artefact from the source that core/file-sources.ts chooses: a peer or the origin URL. Downloaded data
 * is kept when the source changes. If the SHA-256 of the complete file is wrong, the download restarts without the
 * sources that supplied the data.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { type Millis, millis, type NodeId, nodeId } from '../../core/base/ids.ts'
import {
  ARTEFACT_BYTES_MAX,
  type Artefact,
  chooseSource,
  type FilePeer,
  type FileSource,
} from '../../core/file-sources.ts'
import { ProtocolViolation } from '../net/p2p/streams/typed-stream.ts'
import type { DownloadOptions, Progress } from './download-options.ts'
import { DownloadPeers } from './download-peers.ts'
import { type ContentError, checksumMismatch, diskError, noSourceError } from './errors.ts'
import { redactedUrl } from './origin.ts'
import { fetchFromOrigin } from './origin-fetch.ts'
import { OriginRecord } from './origin-record.ts'
import type { PartialFile } from './partial-file.ts'
import type { FileStatus } from './serve-files.ts'

const TICK_INTERVAL_MS = 250
/** How often peers are asked whether they have a file, while its download has no source yet. */
const SOURCE_SEARCH_INTERVAL_MS = 500
const POLL_INTERVAL_MS = 2_000
const DISK_RETRY_DELAY_MS = 5_000
/** How long a download waits for peers to connect before it reports that no machine has the file. */
const NO_SOURCE_GRACE_MS = 10_000
/** How long a download waits for an idle peer with the file, before it settles for a peer that is already uploading. */
const IDLE_SOURCE_TIMEOUT_MS = 15_000
const THROUGHPUT_WINDOW_MS = 10_000
/** A peer that sends fewer bytes than this in one measurement interval counts as stalled. */
const STALLED_BYTES = 16 * 1024
/** A peer that sends fewer bytes than this in one measurement interval is slow, and other sources are preferred. */
const SLOW_BYTES = 640 * 1024
/** The number of bytes written between two checks of free disk space. */
const SPACE_CHECK_BYTES = 16 * 1024 ** 2
/** After this many corrupt copies from peers, the file is downloaded only from its origin URL. */
const WRONG_COPIES_MAX = 2

type DataSender = NodeId | 'origin' | 'an earlier run'

interface CurrentSource {
  readonly source: NodeId | 'origin'
  readonly abortController: AbortController
  throughputWindow: {
    readonly since: number
    readonly startOffset: number
    readonly sentBytesAtStart: number
  }
}

const clock = (): Millis => millis(Math.round(performance.now()))

export class Download {
  readonly artefact: Artefact
  readonly #options: DownloadOptions
  readonly #signal: AbortSignal
  readonly #peers: DownloadPeers
  readonly #origin: OriginRecord
  readonly #startedAt = clock()
  readonly #receivedBytes = { origin: 0, peers: 0 }
  readonly #senders = new Set<DataSender>()
  #partialFile: PartialFile | null = null
  #transfer: CurrentSource | null = null
  #idleSince: Millis = this.#startedAt
  #waitsForIdleSource = true
  #lastProgressAt: Millis = this.#startedAt
  #size: number | null
  #wrongCopies = 0
  #problem: ContentError | null = null
  #reportedBytes = -1
  #wake = (): void => undefined

  constructor(artefact: Artefact, signal: AbortSignal, options: DownloadOptions) {
    this.artefact = artefact
    this.#signal = signal
    this.#options = options
    this.#size = artefact.size
    this.#peers = new DownloadPeers(artefact, options, signal, () => this.poll())

    // Peers tell us if the file that they downloaded from its URL had the wrong checksum. That no longer matters once
    // any peer has a complete, verified copy, so ignore their reports in that case.
    const anyPeerHasFile = (): boolean => this.#usablePeers().some(({ hasWholeFile }) => hasWholeFile)
    this.#origin = new OriginRecord(artefact, () => (anyPeerHasFile() ? [] : this.#peers.wrongFileReports()))
  }

  get problem(): ContentError | null {
    return this.#problem
  }

  /** This download's state as peers are told it. file-protocol.ts defines the fields. */
  get status(): FileStatus {
    const now = clock()
    const source = this.#transfer?.source ?? null
    return {
      servedFile: this.#partialFile,
      wants: true,
      asks: source === 'origin',
      follows: source !== null && source !== 'origin',
      failed: this.#origin.hasFailed(now),
      wrong: this.#origin.wrongChecksum(now),
    }
  }

  get progress(): Progress {
    const bytes = this.#partialFile?.bytes ?? 0
    return { bytes, size: this.#size, from: { ...this.#receivedBytes }, problem: this.#problem }
  }

  /** Retries until the file is stored, and returns its path. Throws only if the signal aborts. */
  async run(): Promise<string> {
    const wake = (): void => this.#wake()
    this.#signal.addEventListener('abort', wake)
    const timer = setInterval(() => this.#tick(), TICK_INTERVAL_MS)

    try {
      for (let isStored = false; !isStored;) {
        this.#signal.throwIfAborted()
        isStored = await this.#attempt().catch((error: unknown) => this.#onDiskError(error))
      }
      return this.#options.store.path(this.artefact.sha256)
    } finally {
      clearInterval(timer)
      this.#signal.removeEventListener('abort', wake)
      await this.#partialFile?.close()
    }
  }

  /** Aborts the current transfer if a better source exists or the transfer is no longer needed. */
  poll(): void {
    const { sha256 } = this.artefact
    if (this.#transfer !== null) {
      const choice = this.#chooseSource()
      const isBest = (choice.kind === 'member' ? choice.id : choice.kind) === this.#transfer.source
      const isNeeded = this.#options.store.alreadyVerified(sha256) === null && !this.#origin.hasNewReports
      if (!isBest || !isNeeded) this.#transfer.abortController.abort()
    }
    this.#wake()
  }

  #tick(): void {
    this.#checkThroughput()
    const source = this.#transfer?.source ?? null
    this.#peers.poll(
      source === null ? SOURCE_SEARCH_INTERVAL_MS : POLL_INTERVAL_MS,
      source === 'origin' ? null : source,
    )

    const { bytes } = this.progress
    if (bytes !== this.#reportedBytes) {
      this.#reportedBytes = bytes
      this.#options.onProgress(this.progress)
    }

    const isStuckWithoutUrl =
      this.artefact.url === null && clock() - this.#lastProgressAt > NO_SOURCE_GRACE_MS
    if (isStuckWithoutUrl && this.#usablePeers().every((peer) => !peer.hasWholeFile && peer.bytes <= bytes)) {
      this.#reportProblem(noSourceError(this.artefact))
    }
    this.poll()
  }

  /** Makes one download attempt. Returns true if the artefact is now in the store. */
  async #attempt(): Promise<boolean> {
    const { store } = this.#options
    const { sha256, size, url } = this.artefact
    if ((await store.openVerified(sha256)) !== null) {
      await this.#partialFile?.discard()
      return this.#finish()
    }

    const partialFile = this.#partialFile ?? (await store.openPartial(sha256))
    if (this.#partialFile === null && partialFile.bytes > 0) this.#senders.add('an earlier run')
    this.#partialFile = partialFile
    if (partialFile.bytes === size) return await this.#verify(partialFile)

    const isLocal = url?.startsWith('file:') === true
    const reportedError = this.#origin.applyNewReports(clock())
    if (reportedError !== null) {
      this.#options.count('content.origin.heard-wrong')
      this.#reportProblem(reportedError)
      await this.#restart(partialFile)
    } else if (isLocal && !this.#origin.hasFailed(clock())) {
      await this.#copyLocalFile(url)
    } else {
      const choice = this.#chooseSource()
      if (choice.kind !== 'none') {
        return (await this.#transferFrom(partialFile, choice)) && (await this.#verify(partialFile))
      }
      if (clock() - this.#idleSince > IDLE_SOURCE_TIMEOUT_MS) this.#waitsForIdleSource = false
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    return false
  }

  #usablePeers(): FilePeer[] {
    const { size } = this.artefact
    return this.#peers.peerStatuses().filter(({ bytes }) => size === null || bytes <= size)
  }

  #chooseSource(): FileSource {
    const { sha256, url } = this.artefact
    const hasOrigin = url !== null && !url.startsWith('file:')
    const usesOriginOnly = hasOrigin && this.#wrongCopies >= WRONG_COPIES_MAX
    return chooseSource({
      sha256,
      // This machine's peer ID is unknown until libp2p has started. An empty ID is harmless, because there are no peers
      // to coordinate the download with until then.
      self: this.#options.network()?.id ?? nodeId(''),
      now: clock(),
      bytes: this.#partialFile?.bytes ?? 0,
      size: this.#size,
      source: this.#transfer?.source ?? null,
      idleSince: this.#idleSince,
      isPatient: this.#waitsForIdleSource,
      originAt: hasOrigin ? this.#origin.retryAt : null,
      peers: usesOriginOnly ? [] : this.#usablePeers(),
      isComplete: usesOriginOnly || this.#peers.hasEnoughAnswers,
    })
  }

  /** Downloads from one source. Returns true if the source's data has ended, and false if it declined or failed. */
  async #transferFrom(
    partialFile: PartialFile,
    choice: Exclude<FileSource, { kind: 'none' }>,
  ): Promise<boolean> {
    const source = choice.kind === 'member' ? choice.id : 'origin'
    const abortController = new AbortController()
    const signal = AbortSignal.any([this.#signal, abortController.signal])
    const offset = partialFile.bytes
    this.#transfer = {
      source,
      abortController,
      throughputWindow: { since: clock(), startOffset: offset, sentBytesAtStart: this.#peers.sentBytes },
    }

    try {
      const chunks =
        choice.kind === 'member'
          ? await this.#openMemberStream(choice, offset, signal)
          : this.#openOriginStream(offset, signal)
      if (chunks !== null) await this.#writeChunks(partialFile, chunks, source, signal)
      return chunks !== null
    } catch (error) {
      if (error instanceof WriteError) throw error.cause
      if (signal.aborted) return false
      if (source !== 'origin') this.#peers.recordFailure(source, error)
      else this.#recordOriginFailure(diskError(error, `cannot get ${this.artefact.name}`))
      return false
    } finally {
      this.#transfer = null
      if (partialFile.bytes > offset) this.#idleSince = clock()
    }
  }

  async #openMemberStream(
    { id, others }: Extract<FileSource, { kind: 'member' }>,
    offset: number,
    signal: AbortSignal,
  ): Promise<AsyncIterable<Uint8Array> | null> {
    const { gives, isWhole, bytes, chunks } = await this.#peers.requestTransfer(id, offset, others, signal)
    this.#size = this.artefact.size ?? (isWhole ? bytes : null)

    if (gives) return chunks
    // The peer declined, because it is busy sending the file to other machines. Wait briefly before choosing a source
    // again. By then, those machines may have data to share too.
    await sleep(TICK_INTERVAL_MS, undefined, { signal })
    return null
  }

  #openOriginStream(offset: number, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const { name, url } = this.artefact
    if (url === null) throw new RangeError('the file has no download URL')

    this.#options.count('content.origin.asked')
    this.#options.log('info', 'content.origin.asked', { name, url: redactedUrl(url), offset })

    const onSize = (size: number | null): void => {
      this.#size = this.artefact.size ?? size
    }

    return fetchFromOrigin({ ...this.artefact, url }, offset, this.#options.origin, onSize, signal)
  }

  async #writeChunks(
    partialFile: PartialFile,
    chunks: AsyncIterable<Uint8Array>,
    source: NodeId | 'origin',
    signal: AbortSignal,
  ): Promise<void> {
    const { size } = this.artefact
    let spaceCheckedAtBytes = Number.NEGATIVE_INFINITY
    for await (const chunk of chunks) {
      signal.throwIfAborted()
      if (partialFile.bytes + chunk.length > (size ?? ARTEFACT_BYTES_MAX)) {
        throw new ProtocolViolation('the source sent more data than the file’s size')
      }

      try {
        if (partialFile.bytes - spaceCheckedAtBytes >= SPACE_CHECK_BYTES) {
          spaceCheckedAtBytes = partialFile.bytes
          // Determine the file's final size for the free disk space check. Trust only the configured size or the size
          // that the origin HTTP server reported, because a peer could report a false size.
          const finalSize = size ?? (source === 'origin' ? this.#size : null) ?? 0
          await this.#ensureSpace(Math.max(0, finalSize - partialFile.bytes))
        }
        await partialFile.append(chunk)
      } catch (error) {
        throw new WriteError('cannot write the downloaded data to the disk', { cause: error })
      }

      this.#senders.add(source)
      this.#countReceived(source === 'origin' ? 'origin' : 'peers', chunk.length)
      if (source === 'origin') await this.#options.rateLimit.spend(chunk.length)
    }
  }

  async #ensureSpace(bytes: number): Promise<void> {
    const { store, freeDiskSpace } = this.#options
    try {
      await store.assertFreeSpace(bytes, this.artefact.name)
    } catch {
      await freeDiskSpace()
      await store.assertFreeSpace(bytes, this.artefact.name)
    }
  }

  #countReceived(sourceKind: keyof Progress['from'], bytes: number): void {
    this.#receivedBytes[sourceKind] += bytes
    this.#lastProgressAt = clock()
    // Data is arriving again, so clear the download's last error. A checksum error stays, because the new data cannot
    // be verified until the file is complete.
    if (this.#problem?.code !== 'MUSTER_E_CONTENT_CHECKSUM') this.#problem = null
  }

  /** Measures the current peer's throughput. Marks a slow peer, and aborts a stalled transfer. */
  #checkThroughput(): void {
    const transfer = this.#transfer
    const partialFile = this.#partialFile
    if (transfer === null || transfer.source === 'origin' || partialFile === null) return
    const { source, throughputWindow } = transfer
    if (clock() - throughputWindow.since < THROUGHPUT_WINDOW_MS) return

    const availableBytes =
      (this.#usablePeers().find(({ id }) => id === source)?.bytes ?? 0) - throughputWindow.startOffset
    // Measure progress as the bytes written to disk or the bytes received, whichever is more. A delta transfer writes
    // only complete batches of blocks, so on a slow link the written bytes alone would make it look stalled.
    const progressBytes = Math.max(
      partialFile.bytes - throughputWindow.startOffset,
      this.#peers.sentBytes - throughputWindow.sentBytesAtStart,
    )

    if (progressBytes < Math.min(STALLED_BYTES, availableBytes)) {
      this.#peers.recordFailure(source, new Error('it sends nothing'))
      transfer.abortController.abort()
    } else if (progressBytes < Math.min(SLOW_BYTES, availableBytes)) {
      this.#peers.markSlow(source)
    } else {
      this.#peers.recordSuccess(source)
    }

    transfer.throughputWindow = {
      since: clock(),
      startOffset: partialFile.bytes,
      sentBytesAtStart: this.#peers.sentBytes,
    }
  }

  /** Copies the artefact from a `file:` URL, which each machine resolves on its own file system. */
  async #copyLocalFile(url: string): Promise<void> {
    try {
      const path = fileURLToPath(url)
      const { found: actualSha256 } = await this.#options.store.adopt(
        path,
        this.artefact.sha256,
        this.#signal,
      )
      if (actualSha256 !== this.artefact.sha256) throw checksumMismatch(this.artefact, path, actualSha256)
    } catch (error) {
      if (!this.#signal.aborted) {
        this.#recordOriginFailure(diskError(error, `cannot read ${this.artefact.name} at ${url}`))
      }
    }
  }

  /**
   * Stores the complete download and returns true if its checksum is right. Otherwise starts over and returns false.
   */
  async #verify(partialFile: PartialFile): Promise<boolean> {
    const actualSha256 = partialFile.checksum()
    if (actualSha256 === this.artefact.sha256) {
      await this.#options.store.complete(actualSha256, partialFile)
      return this.#finish()
    }

    this.#options.count('content.wrong')
    const senders = [...this.#senders]
    const { url } = this.artefact
    // Report a corrupt origin before deleting the file, which takes seconds on a busy disk. Without the report, the
    // peers that were copying the file would ban this machine, and download the file from the origin themselves.
    if (url !== null && senders.every((sender) => sender === 'origin')) {
      this.#recordOriginFailure(checksumMismatch(this.artefact, redactedUrl(url), actualSha256), actualSha256)
    }

    await this.#restart(partialFile)
    await this.#banSenders(senders, actualSha256)
    return false
  }

  #finish(): true {
    this.#partialFile = null
    this.#problem = null

    const { name, sha256 } = this.artefact
    this.#options.log('info', 'content.fetched', {
      name,
      sha256,
      bytes: this.#options.store.alreadyVerified(sha256)?.bytes ?? 0,
      fromOrigin: this.#receivedBytes.origin,
      fromPeers: this.#receivedBytes.peers,
      sentByPeers: this.#peers.sentBytes,
      tookMs: clock() - this.#startedAt,
    })
    return true
  }

  async #restart(partialFile: PartialFile): Promise<void> {
    this.#partialFile = null
    this.#senders.clear()
    await partialFile.discard()
    this.#idleSince = clock()
  }

  /**
   * Bans the peers that sent a file with the wrong checksum, unless the file is corrupt at its origin. Data resumed from
   * an earlier download has no known sender to ban.
   */
  async #banSenders(senders: readonly DataSender[], actualSha256: string): Promise<void> {
    const peers = senders.filter(
      (sender): sender is NodeId => sender !== 'origin' && sender !== 'an earlier run',
    )
    if (peers.length === 0 || (await this.#origin.isCorruptionConfirmed(actualSha256, this.#signal))) return

    this.#wrongCopies += 1
    // If several peers sent parts of the corrupt file, the faulty peer is unknown. Ban each for a random fraction of
    // the full ban time. The peers then return one by one, so a retry can succeed without the faulty peer.
    const banFraction = (): number => (peers.length === 1 ? 1 : Math.random())
    for (const peer of peers) this.#peers.ban(peer, 'gave a wrong file', banFraction())
  }

  #recordOriginFailure(error: ContentError, wrongSha256: string | null = null): void {
    const hasOthers = (this.#options.network()?.members().length ?? 0) > 0
    this.#origin.recordFailure(error, wrongSha256, hasOthers, clock())
    this.#options.count('content.origin.failed')
    this.#reportProblem(error)
  }

  #reportProblem(error: ContentError): void {
    const isNew = this.#problem?.message !== error.message
    this.#problem = error
    if (!isNew) return

    const { code, message } = error
    this.#options.log('warn', 'content.failed', { name: this.artefact.name, code, message })
    this.#options.onProgress(this.progress)
  }

  async #onDiskError(error: unknown): Promise<false> {
    this.#signal.throwIfAborted()
    const failure = diskError(error, `cannot store ${this.artefact.name}`)
    // After a failed fsync or a disk error other than a full disk, the partial file may not contain what was written to
    // it. Close it, so that the next attempt reopens it and recomputes its checksum from the data on disk.
    if (failure.code !== 'MUSTER_E_CONTENT_SPACE' || this.#partialFile?.hasSyncFailed === true) {
      await this.#partialFile?.close().catch(() => undefined)
      this.#partialFile = null
    }

    this.#reportProblem(failure)
    await sleep(DISK_RETRY_DELAY_MS, undefined, { signal: this.#signal })
    return false
  }
}

/** Wraps a local disk error, so that it is not attributed to the download source. */
class WriteError extends Error {}
