/**
 * Chooses where to download a large file that all nodes need. A node prefers a member that has already downloaded more
 * of the file than the node itself. The nodes thus form a chain, and the origin (the file's URL) serves only one
 * download:
 *
 *     origin ─▶ b (60 MB) ─▶ d (59 MB) ─▶ a (58 MB) ─▶ c (57 MB)
 *
 * Each machine receives one copy and sends one copy at the same time, so ten machines take about as long as one.
 */
import { sha256 } from '@noble/hashes/sha2.js'
import { bytesToHex, utf8ToBytes } from '@noble/hashes/utils.js'
import * as z from 'zod'
import { compareText, type Millis, type NodeId } from './base/ids.ts'
import {
  CONTENT_PEER_OFFER_TIMEOUT_MS,
  CONTENT_STALL_TIMEOUT_MS,
  DOWNLOAD_STAGGER_DELAY_MS,
} from './base/timing.ts'

/** The size limit for a shared file. It is larger than any OS image. */
export const ARTEFACT_BYTES_MAX = 16 * 1024 ** 3

export const artefactSchema = z.strictObject({
  sha256: z.string().regex(/^[0-9a-f]{64}$/, 'a SHA-256 in lower-case hexadecimal is needed'),
  size: z.number().int().min(0).max(ARTEFACT_BYTES_MAX).nullable(),
  /** An http, https or file URL. Null if the file is available only from peers or a local path. */
  url: z.string().max(2_048).nullable(),
  name: z.string().min(1).max(128),
})
export type Artefact = Readonly<z.infer<typeof artefactSchema>>

/** Another member's download progress for a file, as last reported. */
export interface FilePeer {
  readonly id: NodeId
  /** How many bytes the member has, counted from the start of the file. */
  readonly bytes: number
  readonly hasWholeFile: boolean
  /** Whether the member needs the file. */
  readonly needsFile: boolean
  /** Whether the member is downloading from the file's origin URL. */
  readonly isFetchingFromOrigin: boolean
  /** Whether this peer is currently downloading the file from another peer. */
  readonly isFetchingFromPeer: boolean
  readonly hasFailed: boolean
  /** How many nodes are downloading the file from this peer, counting only those that started before the local node. */
  readonly followers: number
  /** Whether the member is at another site. */
  readonly isFar: boolean
  /** Whether downloads from this peer are abnormally slow, in which case other peers are preferred. */
  readonly isSlow: boolean
  /** When the member's download last made progress. */
  readonly movedAt: Millis
}

/** What this node knows about one download, from which {@link chooseSource} decides. */
export interface SourceView {
  readonly sha256: string
  readonly self: NodeId
  readonly now: Millis
  readonly bytes: number
  readonly size: number | null
  readonly source: NodeId | 'origin' | null
  /** When this download last made progress, started or restarted. */
  readonly idleSince: Millis
  /** Whether this node may still delay its download, to wait for a peer that is not busy uploading to others. */
  readonly isPatient: boolean
  /** The earliest time to download the file from its URL again after a failure. Null if the file has no URL. */
  readonly originAt: Millis | null
  /** The members that have reported their progress, except those that sent corrupt data. */
  readonly peers: readonly FilePeer[]
  /** Whether enough members have reported their progress, or no reports are needed. */
  readonly isComplete: boolean
}

export type FileSource =
  /** Download the file from the peer `id`, unless the number of nodes downloading from that peer exceeds `others`. */
  | { readonly kind: 'member'; readonly id: NodeId; readonly others: number }
  | { readonly kind: 'origin' }
  | { readonly kind: 'none'; readonly why: string }

/**
 * How many peers may download a file from one node at once. A second peer starts only if that is faster than waiting
 * for another source.
 */
export const DOWNLOADERS_PER_PEER_MAX = 2

/**
 * Returns the order in which nodes try to download a file. Every node computes the same order, by rendezvous hashing
 * (Thaler and Ravishankar, 1998).
 */
export function downloadSequence(fileKey: string, nodes: readonly NodeId[]): NodeId[] {
  const score = (id: NodeId): string => bytesToHex(sha256(utf8ToBytes(`muster origin ${fileKey} ${id}`)))
  return nodes
    .map((id) => ({ id, score: score(id) }))
    .sort((a, b) => compareText(a.score, b.score) || compareText(a.id, b.id))
    .map(({ id }) => id)
}

/**
 * Chooses the download source. Call this on every update, even during a download, because a better source may appear.
 * Cycles cannot form, because a node picks only members with more bytes and never overtakes its source.
 */
export function chooseSource(view: SourceView): FileSource {
  const { now, bytes, source, peers, idleSince, originAt } = view
  const isStalled = ({ movedAt }: FilePeer): boolean => now - movedAt >= CONTENT_STALL_TIMEOUT_MS
  const noSource = (reason: string): FileSource => ({ kind: 'none', why: reason })

  // List the peers to download from: those that have more of the file than this node, and the current source as long as
  // its own download is making progress.
  const peersAhead = peers.filter(
    (peer) => peer.hasWholeFile || peer.bytes > bytes || (peer.id === source && !isStalled(peer)),
  )
  const nearPeers = peersAhead.filter(({ isFar }) => !isFar)
  const hasFastNearPeer = nearPeers.some(({ isSlow }) => !isSlow)
  const bestPeer =
    selectBestPeer(hasFastNearPeer ? nearPeers : peersAhead, view) ??
    peersAhead.find(({ id }) => id === source)
  const peersAtSameOffset = peers.filter(
    (peer) => peer.needsFile && !peer.hasWholeFile && peer.bytes === bytes,
  )

  if (bestPeer !== undefined) {
    if (bestPeer.followers > 0 && expectsIdleSource(view)) {
      return noSource('an idle machine will soon have more of the file')
    }
    // If only a remote site has the file, stagger the downloads of the local machines. The first machine then fetches
    // the file over the WAN, and the others copy it from that machine.
    const rivals =
      hasFastNearPeer || bestPeer.id === source ? [] : peersAtSameOffset.filter(({ isFar }) => !isFar)
    if (!mayStartNow(view, rivals)) return noSource('another machine at this site gets it first')
    return {
      kind: 'member',
      id: bestPeer.id,
      others: Math.min(bestPeer.followers, DOWNLOADERS_PER_PEER_MAX - 1),
    }
  }

  if (source === 'origin') return { kind: 'origin' }
  if (peersAhead.length > 0 && now - idleSince < CONTENT_STALL_TIMEOUT_MS) {
    return noSource('all machines that have more are busy sending it to others')
  }
  if (originAt === null) return noSource('no reachable machine has more')
  if (originAt > now) return noSource('the download from the origin failed')
  if (!view.isComplete && now - idleSince < CONTENT_PEER_OFFER_TIMEOUT_MS) {
    return noSource('the others have not reported yet what they have')
  }

  // Avoid downloading the file from its URL twice. If a peer is already doing so, wait and copy the data from it.
  if (peersAtSameOffset.some((peer) => peer.isFetchingFromOrigin && !isStalled(peer))) {
    return noSource('another machine is asking the origin')
  }

  const rivals = peersAtSameOffset.filter(({ isFetchingFromOrigin }) => !isFetchingFromOrigin)
  return mayStartNow(view, rivals) ? { kind: 'origin' } : noSource('another machine asks the origin first')
}

/**
 * Whether a peer that is not uploading to anyone will soon have more of the file than this node. Waiting to download
 * from that peer is faster than sharing the bandwidth of a peer that is already uploading.
 */
function expectsIdleSource({ peers, bytes, size, now, isPatient }: SourceView): boolean {
  const remainingBytes = size === null ? Number.POSITIVE_INFINITY : size - bytes

  const willSoonBeAhead = (peer: FilePeer): boolean =>
    peer.isFetchingFromPeer &&
    peer.followers === 0 &&
    !peer.isFar &&
    !peer.isSlow &&
    bytes - peer.bytes < remainingBytes

  return (
    isPatient && peers.some((peer) => willSoonBeAhead(peer) && now - peer.movedAt < CONTENT_STALL_TIMEOUT_MS)
  )
}

/** Picks the best member to download from. The current source wins a tie. Returns undefined if all are busy. */
function selectBestPeer(
  holders: readonly FilePeer[],
  { self, sha256, source }: SourceView,
): FilePeer | undefined {
  const availablePeers = holders.filter(
    ({ id, followers }) => id === source || followers < DOWNLOADERS_PER_PEER_MAX,
  )

  // Lower is better. A fast peer matters most, then one that uploads to nobody, then one with the whole file.
  const rank = ({ isSlow, followers, hasWholeFile }: FilePeer): number =>
    (isSlow ? 4 : 0) + (followers > 0 ? 2 : 0) + (hasWholeFile ? 0 : 1)

  const bestRank = Math.min(...availablePeers.map(rank))
  const bestPeers = availablePeers.filter((holder) => rank(holder) === bestRank)
  const currentSource = bestPeers.find(({ id }) => id === source)
  if (currentSource !== undefined || bestPeers.length < 2) return currentSource ?? bestPeers[0]

  // Several peers are equally good download sources. Choose by a hash of this node's ID, to spread the load.
  const [firstId] = downloadSequence(
    `${sha256} ${self}`,
    bestPeers.map(({ id }) => id),
  )
  return bestPeers.find(({ id }) => id === firstId)
}

/**
 * Whether this node may start downloading. Nodes that want the same data (`rivals`) start in a fixed order,
 * DOWNLOAD_STAGGER_DELAY_MS apart, so that the later ones can download from the first.
 */
function mayStartNow({ sha256, self, now, idleSince }: SourceView, rivals: readonly FilePeer[]): boolean {
  const activeRivals = rivals.filter(({ hasFailed }) => !hasFailed).map(({ id }) => id)
  if (activeRivals.length === 0) return true
  const position = downloadSequence(sha256, [self, ...activeRivals]).indexOf(self)
  return now - idleSince >= position * DOWNLOAD_STAGGER_DELAY_MS
}
