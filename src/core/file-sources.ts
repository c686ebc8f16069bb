/**
 * Where a node gets a large file that all need: from a member that has more of it, or from the origin if
 * nobody has. So the origin serves one download.
 *
 *     origin ─▶ b (60 MB) ─▶ d (59 MB) ─▶ a (58 MB) ─▶ c (57 MB)
 *
 * Each link carries one copy each way, so ten machines need about as long as one.
 */
import { sha256 } from '@noble/hashes/sha2.js'
import { bytesToHex, utf8ToBytes } from '@noble/hashes/utils.js'
import * as z from 'zod'
import { compareText, type Millis, type NodeId } from './base/ids.ts'
import { CONTENT_SETTLE_MS, CONTENT_STALL_MS, CONTENT_TURN_MS } from './base/timing.ts'

/** Larger than any OS image. */
export const ARTEFACT_BYTES_MAX = 16 * 1024 ** 3

export const artefactSchema = z.strictObject({
  sha256: z.string().regex(/^[0-9a-f]{64}$/, 'a SHA-256 in lower-case hexadecimal is needed'),
  size: z.number().int().min(0).max(ARTEFACT_BYTES_MAX).nullable(),
  /** http, https or file; null if only peers or a local path have it. */
  url: z.string().max(2_048).nullable(),
  name: z.string().min(1).max(128),
})
export type Artefact = Readonly<z.infer<typeof artefactSchema>>

/** As another member last reported. */
export interface FileHolder {
  readonly id: NodeId
  /** From the start of the file. */
  readonly bytes: number
  readonly isWhole: boolean
  readonly wants: boolean
  /** Downloads from the origin. */
  readonly asks: boolean
  /** Downloads from another member. */
  readonly follows: boolean
  readonly failed: boolean
  /** They download from it, and began before this node. */
  readonly followers: number
  /** At another site. */
  readonly isFar: boolean
  /** Slower than any link should be. */
  readonly isSlow: boolean
  readonly movedAt: Millis
}

export interface SourceView {
  readonly sha256: string
  readonly self: NodeId
  readonly now: Millis
  readonly bytes: number
  readonly size: number | null
  readonly source: NodeId | 'origin' | null
  readonly idleSince: Millis
  /** Wait for a source that serves nobody else, but not for ever. */
  readonly isPatient: boolean
  /** When the origin may be tried again after a failure; null if there is no origin. */
  readonly originAt: Millis | null
  /** Those that have answered, except with bad data. */
  readonly others: readonly FileHolder[]
  readonly isComplete: boolean
}

export type FileSource =
  /** Unless more than `others` download from this member already. */
  | { readonly kind: 'member'; readonly id: NodeId; readonly others: number }
  | { readonly kind: 'origin' }
  | { readonly kind: 'none'; readonly why: string }

/** A node serves this many at once; the second only if that beats waiting. */
export const FOLLOWERS_MAX = 2

/** Rendezvous hashing (Thaler and Ravishankar, 1998): the same order on all nodes, another for each file. */
export function originOrder(artefact: string, nodes: readonly NodeId[]): NodeId[] {
  const score = (id: NodeId): string => bytesToHex(sha256(utf8ToBytes(`muster origin ${artefact} ${id}`)))
  return nodes
    .map((id) => ({ id, score: score(id) }))
    .sort((a, b) => compareText(a.score, b.score) || compareText(a.id, b.id))
    .map(({ id }) => id)
}

/**
 * Ask again on any news, also during a download: there may be a better source.
 *
 * A node follows only members with strictly more bytes, and never overtakes its source, so there are no
 * circles.
 */
export function chooseSource(view: SourceView): FileSource {
  const { now, bytes, source, others, idleSince, originAt } = view
  const isStalled = ({ movedAt }: FileHolder): boolean => now - movedAt >= CONTENT_STALL_MS
  const none = (why: string): FileSource => ({ kind: 'none', why })
  // A node that has caught up with its source waits with it.
  const ahead = others.filter(
    (other) => other.isWhole || other.bytes > bytes || (other.id === source && !isStalled(other)),
  )
  const near = ahead.filter(({ isFar }) => !isFar)
  const isHere = near.some(({ isSlow }) => !isSlow)
  const best = bestOf(isHere ? near : ahead, view) ?? ahead.find(({ id }) => id === source)
  const level = others.filter((other) => other.wants && !other.isWhole && other.bytes === bytes)

  if (best !== undefined) {
    if (best.followers > 0 && isAnotherSoon(view))
      return none('an idle machine will soon have more of the file')
    // One machine per site fetches over the line between sites; the others there get it from that one.
    const rivals = isHere || best.id === source ? [] : level.filter(({ isFar }) => !isFar)
    if (!isOwnTurn(view, rivals)) return none('another machine at this site gets it first')
    return { kind: 'member', id: best.id, others: Math.min(best.followers, FOLLOWERS_MAX - 1) }
  }
  if (source === 'origin') return { kind: 'origin' }
  if (ahead.length > 0 && now - idleSince < CONTENT_STALL_MS)
    return none('all machines that have more are busy sending it to others')
  if (originAt === null) return none('no reachable machine has more')
  if (originAt > now) return none('the download from the origin failed')
  if (!view.isComplete && now - idleSince < CONTENT_SETTLE_MS)
    return none('the others have not reported yet what they have')
  // Nodes with less follow this one.
  if (level.some((other) => other.asks && !isStalled(other)))
    return none('another machine is asking the origin')
  const rivals = level.filter(({ asks }) => !asks)
  return isOwnTurn(view, rivals) ? { kind: 'origin' } : none('another machine asks the origin first')
}

/**
 * Two nodes that share a source take twice as long, and so do all behind them.
 *
 * Example: b and c (60 MB) both download from a, and d (58 MB) from b. If c stops, d soon has more than 60
 * MB, and c downloads from d, with all of its bandwidth.
 */
function isAnotherSoon({ others, bytes, size, now, isPatient }: SourceView): boolean {
  const rest = size === null ? Number.POSITIVE_INFINITY : size - bytes
  const isSoon = (other: FileHolder): boolean =>
    other.follows && other.followers === 0 && !other.isFar && !other.isSlow && bytes - other.bytes < rest
  return isPatient && others.some((other) => isSoon(other) && now - other.movedAt < CONTENT_STALL_MS)
}

/** Keeps the current source unless another is better. Undefined if all serve enough nodes. */
function bestOf(
  holders: readonly FileHolder[],
  { self, sha256, source }: SourceView,
): FileHolder | undefined {
  const free = holders.filter(({ id, followers }) => id === source || followers < FOLLOWERS_MAX)
  const rank = ({ isSlow, followers, isWhole }: FileHolder): number =>
    (isSlow ? 4 : 0) + (followers > 0 ? 2 : 0) + (isWhole ? 0 : 1)
  const least = Math.min(...free.map(rank))
  const equals = free.filter((holder) => rank(holder) === least)
  const kept = equals.find(({ id }) => id === source)
  if (kept !== undefined || equals.length < 2) return kept ?? equals[0]
  // Each node has its own order, or all would pick the same one.
  const [first] = originOrder(
    `${sha256} ${self}`,
    equals.map(({ id }) => id),
  )
  return equals.find(({ id }) => id === first)
}

/** The first in the order goes, each next one a turn later if nothing has come by then. */
function isOwnTurn({ sha256, self, now, idleSince }: SourceView, rivals: readonly FileHolder[]): boolean {
  const able = rivals.filter(({ failed }) => !failed).map(({ id }) => id)
  if (able.length === 0) return true
  const place = originOrder(sha256, [self, ...able]).indexOf(self)
  return now - idleSince >= place * CONTENT_TURN_MS
}
