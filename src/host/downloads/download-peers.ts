/** Polls peers for their progress on one artefact, and tracks which peers are slow, failing or banned. */

import { backOffMs } from '../../core/base/back-off.ts'
import { millis, type NodeId } from '../../core/base/ids.ts'
import { DOWNLOADERS_PER_PEER_MAX, type FilePeer } from '../../core/file-sources.ts'
import { shuffled } from '../base/shuffled.ts'
import { ProtocolViolation } from '../net/p2p/streams/typed-stream.ts'
import type { DownloadOptions } from './download-options.ts'
import { FILE_PROTOCOL, type FileInfo } from './file-protocol.ts'
import { type FileResponse, getFile } from './get-file.ts'
import type { WrongFileReport } from './origin-record.ts'

/** The maximum number of peers that are asked at a time whether they have a file. A sample is enough to find a copy. */
const POLLED_PEERS_MAX = 16
/** The timeout for asking a peer whether it has a file. It is long, because the peer first hashes the whole file. */
const STATUS_TIMEOUT_MS = 60_000
/**
 * How long a peer may take to start sending a requested file. The time is short, because the peer already did the slow
 * checksum verification when it answered the preceding status query.
 */
const TRANSFER_START_TIMEOUT_MS = 10_000
/** The base delay of the exponential backoff after a failed transfer from a peer. */
const RETRY_BACKOFF_MS = 1_000
const RETRY_BACKOFF_MAX_MS = 5 * 60_000
/** How long a peer is banned after it sends a corrupt file or violates the protocol. */
const BAN_DURATION_MS = 10 * 60_000
const SLOW_MARK_DURATION_MS = 10 * 60_000

interface DownloadPeer {
  fileInfo: FileInfo | null
  /** Whether the peer has not answered since a transfer last failed, so that `fileInfo` may lack the reason. */
  isOutdated: boolean
  /** When the peer last reported download progress. */
  lastProgressAt: number
  lastPolledAt: number
  isPollPending: boolean
  /** Until this time, the download ignores this peer, because the peer sent corrupt data or violated the protocol. */
  bannedUntil: number
  /** The end of the backoff after a failed transfer. Until then, nothing is downloaded from the peer. */
  backoffUntil: number
  failures: number
  slowUntil: number
}

type DownloadPeersOptions = Pick<DownloadOptions, 'network' | 'rateLimit' | 'localBlocks' | 'log' | 'count'>

export class DownloadPeers {
  readonly #sha256: string
  readonly #name: string
  readonly #options: DownloadPeersOptions
  readonly #signal: AbortSignal
  readonly #onChange: () => void
  readonly #peerStates = new Map<NodeId, DownloadPeer>()
  #sentBytes = 0

  constructor(
    { sha256, name }: { readonly sha256: string; readonly name: string },
    options: DownloadPeersOptions,
    signal: AbortSignal,
    onChange: () => void,
  ) {
    this.#sha256 = sha256
    this.#name = name
    this.#options = options
    this.#signal = signal
    this.#onChange = onChange
  }

  /** The bytes received from peers over the network. With delta transfer, this is far less than the file size. */
  get sentBytes(): number {
    return this.#sentBytes
  }

  /**
   * Asks a sample of the members that are due how much of the file they have. The sample always includes the current
   * `source`, if it is due.
   */
  poll(intervalMs: number, source: NodeId | null): void {
    const network = this.#options.network()
    if (network === null) return

    const now = performance.now()
    const connectedMembers = new Set(network.connected().filter((id) => network.isMember(id)))
    for (const id of this.#peerStates.keys()) {
      const peer = this.#stateOf(id)
      if (!connectedMembers.has(id)) peer.fileInfo = null
    }

    const duePeers = [...connectedMembers].filter((id) => {
      const { isPollPending, lastPolledAt, bannedUntil } = this.#stateOf(id)
      return !isPollPending && lastPolledAt + intervalMs <= now && bannedUntil <= now
    })

    const polledPeers =
      duePeers.length <= POLLED_PEERS_MAX ? duePeers : shuffled(duePeers).slice(0, POLLED_PEERS_MAX)
    if (source !== null && duePeers.includes(source) && !polledPeers.includes(source)) {
      polledPeers.push(source)
    }
    for (const id of polledPeers) void this.#pollPeer(id)
  }

  /** Returns the last reported download state of each member that has responded and is not banned. */
  peerStatuses(): FilePeer[] {
    const now = performance.now()
    const members = new Map(
      this.#options
        .network()
        ?.members()
        .map((member) => [member.id, member]),
    )

    return [...this.#peerStates].flatMap(([id, { fileInfo, ...peer }]): FilePeer[] => {
      const member = members.get(id)
      if (fileInfo === null || member === undefined || peer.bannedUntil > now) return []
      const { bytes, isWhole, wants, asks, follows, failed, followers } = fileInfo
      return [
        {
          id,
          bytes,
          hasWholeFile: isWhole,
          needsFile: wants,
          isFetchingFromOrigin: asks,
          isFetchingFromPeer: follows,
          hasFailed: failed,
          // Present a peer that is in backoff as fully loaded, so that it is not chosen.
          followers: peer.backoffUntil > now ? DOWNLOADERS_PER_PEER_MAX : followers,
          isFar: member.isFar === true,
          isSlow: peer.slowUntil > now,
          movedAt: millis(Math.round(peer.lastProgressAt)),
        },
      ]
    })
  }

  /** Whether enough reachable members have reported how much of the file they have, so that a source can be chosen. */
  get hasEnoughAnswers(): boolean {
    const aliveMembers =
      this.#options
        .network()
        ?.members()
        .filter((member) => member.alive) ?? []
    const now = performance.now()

    const accountedFor = aliveMembers.filter(({ id }) => {
      const { fileInfo, isOutdated, bannedUntil } = this.#stateOf(id)
      return (fileInfo !== null && !isOutdated) || bannedUntil > now
    })
    return accountedFor.length >= Math.min(aliveMembers.length, POLLED_PEERS_MAX)
  }

  wrongFileReports(): WrongFileReport[] {
    return [...this.#peerStates].flatMap(([id, { fileInfo }]) =>
      fileInfo === null || fileInfo.wrong === null ? [] : [{ id, actualSha256: fileInfo.wrong }],
    )
  }

  /**
   * Asks a peer to send the file from `offset`. The peer declines with `gives: false` if more than `others` machines
   * are already downloading the file from it.
   */
  async requestTransfer(
    id: NodeId,
    offset: number,
    others: number,
    signal: AbortSignal,
  ): Promise<FileResponse> {
    const response = await this.#request(id, offset, others, signal)
    this.#recordStatus(id, response)
    return response
  }

  /** Records a failed transfer and backs off from the peer. A protocol violation also bans the peer. */
  recordFailure(id: NodeId, error: unknown): void {
    if (error instanceof ProtocolViolation) this.ban(id, error.message)
    for (const state of this.#peerStates.values()) state.isOutdated = true

    const peer = this.#stateOf(id)
    peer.failures += 1
    peer.backoffUntil =
      performance.now() + backOffMs(peer.failures + 1, RETRY_BACKOFF_MS, RETRY_BACKOFF_MAX_MS)

    this.#options.log('debug', 'content.unfollowed', { peer: id, name: this.#name, why: String(error) })
  }

  recordSuccess(id: NodeId): void {
    this.#stateOf(id).failures = 0
  }

  markSlow(id: NodeId): void {
    this.#stateOf(id).slowUntil = performance.now() + SLOW_MARK_DURATION_MS
  }

  ban(id: NodeId, reason: string, banFraction = 1): void {
    this.#stateOf(id).bannedUntil = performance.now() + banFraction * BAN_DURATION_MS
    this.#options.count('content.liar')
    this.#options.log('warn', 'content.liar', { peer: id, name: this.#name, why: reason })
  }

  #stateOf(id: NodeId): DownloadPeer {
    const never = Number.NEGATIVE_INFINITY
    const peer = this.#peerStates.get(id) ?? {
      fileInfo: null,
      isOutdated: false,
      lastProgressAt: never,
      lastPolledAt: never,
      isPollPending: false,
      failures: 0,
      backoffUntil: never,
      slowUntil: never,
      bannedUntil: never,
    }
    this.#peerStates.set(id, peer)
    return peer
  }

  async #pollPeer(id: NodeId): Promise<void> {
    const peer = this.#stateOf(id)
    peer.isPollPending = true
    peer.lastPolledAt = performance.now()
    try {
      this.#recordStatus(id, await this.#request(id, null, 0, this.#signal))
    } catch (error) {
      if (error instanceof ProtocolViolation) this.ban(id, error.message)
      peer.fileInfo = null
    } finally {
      peer.isPollPending = false
      this.#onChange()
    }
  }

  #recordStatus(id: NodeId, fileInfo: FileInfo): void {
    const peer = this.#stateOf(id)
    const { fileInfo: previousAnswer } = peer
    const startedOriginDownload = fileInfo.asks && previousAnswer?.asks !== true
    if (startedOriginDownload || previousAnswer === null || fileInfo.bytes > previousAnswer.bytes) {
      peer.lastProgressAt = performance.now()
    }

    peer.fileInfo = fileInfo
    peer.isOutdated = false
  }

  /** Sends a file request. A null `offset` asks only for the file's status, and `others` is then irrelevant. */
  #request(id: NodeId, offset: number | null, others: number, signal: AbortSignal): Promise<FileResponse> {
    const network = this.#options.network()
    if (network === null) return Promise.reject(new Error('the peer network has not started yet'))

    const target = {
      peer: id,
      protocol: FILE_PROTOCOL,
      timeoutMs: offset === null ? STATUS_TIMEOUT_MS : TRANSFER_START_TIMEOUT_MS,
    }
    const { rateLimit, localBlocks } = this.#options

    const spend = (bytes: number): Promise<void> => {
      this.#sentBytes += bytes
      return rateLimit.spend(bytes)
    }

    return getFile(
      network.streams,
      target,
      { file: this.#sha256, from: offset, others },
      { spend },
      signal,
      localBlocks,
    )
  }
}
