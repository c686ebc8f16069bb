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
import { type ContentError, checksumMismatch, diskError, nobodyHas } from './errors.ts'
import { redactedUrl } from './origin.ts'
import { fetchFromOrigin } from './origin-fetch.ts'
import { OriginRecord } from './origin-record.ts'
import type { PartialFile } from './partial-file.ts'
import type { FileStatus } from './serve-files.ts'

const TICK_MS = 250
/** How often peers are asked whether they have a file, while its download has no source yet. */
const SEEK_MS = 500
const POLL_MS = 2_000
const DISK_RETRY_MS = 5_000
/** How long a download waits for peers to connect before it reports that no machine has the file. */
const NO_SOURCE_MS = 10_000
/** How long a download waits for an idle peer with the file, before it settles for a peer that is already uploading. */
const IDLE_SOURCE_WAIT_MS = 15_000
const MEASURE_MS = 10_000
/** A peer that sends fewer bytes than this in one measurement interval counts as stalled. */
const STALLED_BYTES = 16 * 1024
/** A peer that sends fewer bytes than this in one measurement interval is slow, and other sources are preferred. */
const SLOW_BYTES = 640 * 1024
/** The number of bytes written between two checks of free disk space. */
const SPACE_CHECK_BYTES = 16 * 1024 ** 2
/** After this many corrupt copies from peers, the file is downloaded only from its origin URL. */
const WRONG_COPIES_MAX = 2

type BytesFrom = NodeId | 'origin' | 'an earlier run'

interface CurrentSource {
  readonly source: NodeId | 'origin'
  readonly leaving: AbortController
  trial: { readonly since: number; readonly from: number; readonly sent: number }
}

const clock = (): Millis => millis(Math.round(performance.now()))

export class Download {
  readonly artefact: Artefact
  readonly #ports: DownloadOptions
  readonly #signal: AbortSignal
  readonly #peers: DownloadPeers
  readonly #origin: OriginRecord
  readonly #begunAt = clock()
  readonly #from = { origin: 0, peers: 0 }
  readonly #senders = new Set<BytesFrom>()
  #part: PartialFile | null = null
  #transfer: CurrentSource | null = null
  #idleSince: Millis = this.#begunAt
  #isPatient = true
  #progressAt: Millis = this.#begunAt
  #size: number | null
  #wrongCopies = 0
  #problem: ContentError | null = null
  #reportedBytes = -1
  #wake = (): void => undefined

  constructor(artefact: Artefact, signal: AbortSignal, ports: DownloadOptions) {
    this.artefact = artefact
    this.#signal = signal
    this.#ports = ports
    this.#size = artefact.size
    this.#peers = new DownloadPeers(artefact, ports, signal, () => this.poll())
    // Peers tell us if the file that they downloaded from its URL had the wrong checksum. That no longer matters once
    // any peer has a complete, verified copy, so ignore their reports in that case.
    const hasWhole = (): boolean => this.#others().some(({ isWhole }) => isWhole)
    this.#origin = new OriginRecord(artefact, () => (hasWhole() ? [] : this.#peers.wrong()))
  }

  get problem(): ContentError | null {
    return this.#problem
  }

  get status(): FileStatus {
    const now = clock()
    const source = this.#transfer?.source ?? null
    return {
      given: this.#part,
      wants: true,
      asks: source === 'origin',
      follows: source !== null && source !== 'origin',
      failed: this.#origin.hasFailed(now),
      wrong: this.#origin.wrong(now),
    }
  }

  get progress(): Progress {
    const bytes = this.#part?.bytes ?? 0
    return { bytes, size: this.#size, from: { ...this.#from }, problem: this.#problem }
  }

  /** Retries until the file is stored, and returns its path. Throws only if the signal aborts. */
  async run(): Promise<string> {
    const wake = (): void => this.#wake()
    this.#signal.addEventListener('abort', wake)
    const timer = setInterval(() => this.#tick(), TICK_MS)
    try {
      for (let isHere = false; !isHere; ) {
        this.#signal.throwIfAborted()
        isHere = await this.#attempt().catch((error: unknown) => this.#onDiskError(error))
      }
      return this.#ports.store.path(this.artefact.sha256)
    } finally {
      clearInterval(timer)
      this.#signal.removeEventListener('abort', wake)
      await this.#part?.close()
    }
  }

  /** Aborts the current transfer if a better source exists or the transfer is no longer needed. */
  poll(): void {
    const { sha256 } = this.artefact
    if (this.#transfer !== null) {
      const choice = this.#choose()
      const isBest = (choice.kind === 'member' ? choice.id : choice.kind) === this.#transfer.source
      const isNeeded = this.#ports.store.known(sha256) === null && !this.#origin.isReported
      if (!isBest || !isNeeded) this.#transfer.leaving.abort()
    }
    this.#wake()
  }

  #tick(): void {
    this.#checkThroughput()
    const source = this.#transfer?.source ?? null
    this.#peers.poll(source === null ? SEEK_MS : POLL_MS, source === 'origin' ? null : source)
    const { bytes } = this.progress
    if (bytes !== this.#reportedBytes) {
      this.#reportedBytes = bytes
      this.#ports.onProgress(this.progress)
    }
    const isLost = this.artefact.url === null && clock() - this.#progressAt > NO_SOURCE_MS
    if (isLost && this.#others().every((other) => !other.isWhole && other.bytes <= bytes)) {
      this.#fail(nobodyHas(this.artefact, this.#peers.hasOlder))
    }
    this.poll()
  }

  /** Makes one download attempt. Returns true if the artefact is now in the store. */
  async #attempt(): Promise<boolean> {
    const { store } = this.#ports
    const { sha256, size, url } = this.artefact
    if ((await store.whole(sha256)) !== null) {
      await this.#part?.discard()
      return this.#finished()
    }
    const part = this.#part ?? (await store.partial(sha256))
    if (this.#part === null && part.bytes > 0) this.#senders.add('an earlier run')
    this.#part = part
    if (part.bytes === size) return await this.#verify(part)

    const isLocal = url?.startsWith('file:') === true
    const report = this.#origin.hear(clock())
    if (report !== null) {
      this.#ports.count('content.origin.heard-wrong')
      this.#fail(report)
      await this.#restart(part)
    } else if (isLocal && !this.#origin.hasFailed(clock())) {
      await this.#adopt(url)
    } else {
      const choice = this.#choose()
      if (choice.kind !== 'none') return (await this.#take(part, choice)) && (await this.#verify(part))
      if (clock() - this.#idleSince > IDLE_SOURCE_WAIT_MS) this.#isPatient = false
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    return false
  }

  #others(): FilePeer[] {
    const { size } = this.artefact
    return this.#peers.holders().filter(({ bytes }) => size === null || bytes <= size)
  }

  #choose(): FileSource {
    const { sha256, url } = this.artefact
    const hasOrigin = url !== null && !url.startsWith('file:')
    const isAlone = hasOrigin && this.#wrongCopies >= WRONG_COPIES_MAX
    return chooseSource({
      sha256,
      // This machine's peer ID is unknown until libp2p has started. An empty ID is harmless, because there are no peers
      // to coordinate the download with until then.
      self: this.#ports.network()?.id ?? nodeId(''),
      now: clock(),
      bytes: this.#part?.bytes ?? 0,
      size: this.#size,
      source: this.#transfer?.source ?? null,
      idleSince: this.#idleSince,
      isPatient: this.#isPatient,
      originAt: hasOrigin ? this.#origin.retryAt : null,
      others: isAlone ? [] : this.#others(),
      isComplete: isAlone || this.#peers.isComplete,
    })
  }

  async #take(part: PartialFile, choice: Exclude<FileSource, { kind: 'none' }>): Promise<boolean> {
    const source = choice.kind === 'member' ? choice.id : 'origin'
    const leaving = new AbortController()
    const signal = AbortSignal.any([this.#signal, leaving.signal])
    const from = part.bytes
    this.#transfer = { source, leaving, trial: { since: clock(), from, sent: this.#peers.sentBytes } }
    try {
      const pieces =
        choice.kind === 'member'
          ? await this.#fromMember(choice, from, signal)
          : this.#fromOrigin(from, signal)
      if (pieces !== null) await this.#store(part, pieces, source, signal)
      return pieces !== null
    } catch (error) {
      if (error instanceof WriteError) throw error.cause
      if (signal.aborted) return false
      if (source !== 'origin') this.#peers.failed(source, error)
      else this.#originFailed(diskError(error, `cannot get ${this.artefact.name}`))
      return false
    } finally {
      this.#transfer = null
      if (part.bytes > from) this.#idleSince = clock()
    }
  }

  async #fromMember(
    { id, others }: Extract<FileSource, { kind: 'member' }>,
    from: number,
    signal: AbortSignal,
  ): Promise<AsyncIterable<Uint8Array> | null> {
    const { gives, isWhole, bytes, pieces } = await this.#peers.take(id, from, others, signal)
    this.#size = this.artefact.size ?? (isWhole ? bytes : null)
    if (gives) return pieces
    // The peer declined, because it is busy sending the file to other machines. Wait briefly before choosing a source
    // again. By then, those machines may have data to share too.
    await sleep(TICK_MS, undefined, { signal })
    return null
  }

  #fromOrigin(from: number, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const { name, url } = this.artefact
    if (url === null) throw new RangeError('the file has no download URL')
    this.#ports.count('content.origin.asked')
    this.#ports.log('info', 'content.origin.asked', { name, url: redactedUrl(url), offset: from })

    const onSize = (size: number | null): void => {
      this.#size = this.artefact.size ?? size
    }

    return fetchFromOrigin({ ...this.artefact, url }, from, this.#ports.origin, onSize, signal)
  }

  async #store(
    part: PartialFile,
    pieces: AsyncIterable<Uint8Array>,
    source: NodeId | 'origin',
    signal: AbortSignal,
  ): Promise<void> {
    const { size } = this.artefact
    let measuredAt = Number.NEGATIVE_INFINITY
    for await (const piece of pieces) {
      signal.throwIfAborted()
      if (part.bytes + piece.length > (size ?? ARTEFACT_BYTES_MAX)) {
        throw new ProtocolViolation('the source sent more data than the file’s size')
      }
      try {
        if (part.bytes - measuredAt >= SPACE_CHECK_BYTES) {
          measuredAt = part.bytes
          // Determine the file's final size for the free disk space check. Trust only the configured size or the size
          // that the origin HTTP server reported, because a peer could report a false size.
          const end = size ?? (source === 'origin' ? this.#size : null) ?? 0
          await this.#needSpace(Math.max(0, end - part.bytes))
        }
        await part.append(piece)
      } catch (error) {
        throw new WriteError('cannot write the downloaded data to the disk', { cause: error })
      }
      this.#senders.add(source)
      this.#countReceived(source === 'origin' ? 'origin' : 'peers', piece.length)
      if (source === 'origin') await this.#ports.pace.spend(piece.length)
    }
  }

  async #needSpace(bytes: number): Promise<void> {
    const { store, makeRoom } = this.#ports
    try {
      await store.needSpace(bytes, this.artefact.name)
    } catch {
      await makeRoom()
      await store.needSpace(bytes, this.artefact.name)
    }
  }

  #countReceived(from: keyof Progress['from'], bytes: number): void {
    this.#from[from] += bytes
    this.#progressAt = clock()
    // Data is arriving again, so clear the download's last error. A checksum error stays, because the new data cannot
    // be verified until the file is complete.
    if (this.#problem?.code !== 'MUSTER_E_CONTENT_CHECKSUM') this.#problem = null
  }

  /** Measures the current peer's throughput. Marks a slow peer, and aborts a stalled transfer. */
  #checkThroughput(): void {
    const transfer = this.#transfer
    const part = this.#part
    if (transfer === null || transfer.source === 'origin' || part === null) return
    const { source, trial } = transfer
    if (clock() - trial.since < MEASURE_MS) return
    const had = (this.#others().find(({ id }) => id === source)?.bytes ?? 0) - trial.from
    // Measure progress as the bytes written to disk or the bytes received, whichever is more. A delta transfer writes
    // only complete batches of blocks, so on a slow link the written bytes alone would make it look stalled.
    const got = Math.max(part.bytes - trial.from, this.#peers.sentBytes - trial.sent)
    if (got < Math.min(STALLED_BYTES, had)) {
      this.#peers.failed(source, new Error('it sends nothing'))
      transfer.leaving.abort()
    } else if (got < Math.min(SLOW_BYTES, had)) {
      this.#peers.slow(source)
    } else {
      this.#peers.gave(source)
    }
    transfer.trial = { since: clock(), from: part.bytes, sent: this.#peers.sentBytes }
  }

  /** Copies the artefact from a `file:` URL, which each machine resolves on its own file system. */
  async #adopt(url: string): Promise<void> {
    try {
      const path = fileURLToPath(url)
      const { found } = await this.#ports.store.adopt(path, this.artefact.sha256, this.#signal)
      if (found !== this.artefact.sha256) throw checksumMismatch(this.artefact, path, found)
    } catch (error) {
      if (!this.#signal.aborted) {
        this.#originFailed(diskError(error, `cannot read ${this.artefact.name} at ${url}`))
      }
    }
  }

  async #verify(part: PartialFile): Promise<boolean> {
    const found = part.sum()
    if (found === this.artefact.sha256) {
      await this.#ports.store.complete(found, part)
      return this.#finished()
    }
    this.#ports.count('content.wrong')
    const senders = [...this.#senders]
    const { url } = this.artefact
    // Report a corrupt origin before deleting the file, which takes seconds on a busy disk. Without the report, the
    // peers that were copying the file would ban this machine, and download the file from the origin themselves.
    if (url !== null && senders.every((each) => each === 'origin')) {
      this.#originFailed(checksumMismatch(this.artefact, redactedUrl(url), found), found)
    }
    await this.#restart(part)
    await this.#banSenders(senders, found)
    return false
  }

  #finished(): true {
    this.#part = null
    this.#problem = null
    const { name, sha256 } = this.artefact
    this.#ports.log('info', 'content.fetched', {
      name,
      sha256,
      bytes: this.#ports.store.known(sha256)?.bytes ?? 0,
      fromOrigin: this.#from.origin,
      fromPeers: this.#from.peers,
      sentByPeers: this.#peers.sentBytes,
      tookMs: clock() - this.#begunAt,
    })
    return true
  }

  async #restart(part: PartialFile): Promise<void> {
    this.#part = null
    this.#senders.clear()
    await part.discard()
    this.#idleSince = clock()
  }

  /**
   * Bans the peers that sent a file with the wrong checksum, unless the file is corrupt at its origin. Data resumed from
   * an earlier download has no known sender to ban.
   */
  async #banSenders(senders: readonly BytesFrom[], found: string): Promise<void> {
    const peers = senders.filter((each): each is NodeId => each !== 'origin' && each !== 'an earlier run')
    if (peers.length === 0 || (await this.#origin.gave(found, this.#signal))) return
    this.#wrongCopies += 1
    // If several peers sent parts of the corrupt file, the faulty peer is unknown. Ban each for a random fraction of
    // the full ban time. The peers then return one by one, so a retry can succeed without the faulty peer.
    const share = (): number => (peers.length === 1 ? 1 : Math.random())
    for (const peer of peers) this.#peers.ban(peer, 'gave a wrong file', share())
  }

  #originFailed(error: ContentError, wrong: string | null = null): void {
    const hasOthers = (this.#ports.network()?.members().length ?? 0) > 0
    this.#origin.failed(error, wrong, hasOthers, clock())
    this.#ports.count('content.origin.failed')
    this.#fail(error)
  }

  #fail(error: ContentError): void {
    const isNew = this.#problem?.message !== error.message
    this.#problem = error
    if (!isNew) return
    const { code, message } = error
    this.#ports.log('warn', 'content.failed', { name: this.artefact.name, code, message })
    this.#ports.onProgress(this.progress)
  }

  async #onDiskError(error: unknown): Promise<false> {
    this.#signal.throwIfAborted()
    const failure = diskError(error, `cannot store ${this.artefact.name}`)
    // After a failed fsync or a disk error other than a full disk, the partial file may not contain what was written to
    // it. Close it, so that the next attempt reopens it and recomputes its checksum from the data on disk.
    if (failure.code !== 'MUSTER_E_CONTENT_SPACE' || this.#part?.hasSyncFailed === true) {
      await this.#part?.close().catch(() => undefined)
      this.#part = null
    }
    this.#fail(failure)
    await sleep(DISK_RETRY_MS, undefined, { signal: this.#signal })
    return false
  }
}

/** Wraps a local disk error, so that it is not attributed to the download source. */
class WriteError extends Error {}
