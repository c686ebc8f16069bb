/**
 * Chooses which endpoint WireGuard tries for a peer. WireGuard stamps handshakes by the wall clock, which may
 * jump, so ages count from when one was first seen. Pure.
 */

import type { PathKind } from '../../../core/plan/orders.ts'
import { CANDIDATE_MS, CANDIDATE_UNHEARD_MS, HANDSHAKE_FRESH_MS } from './mesh-timing.ts'
import type { WireguardPeer } from './wg.ts'

export interface EndpointSearch {
  readonly candidates: readonly string[]
  readonly tried: string | null
  /** -Infinity while the path works. */
  readonly triedAt: number
  /** In use, but no longer named by the peer, nor heard from since. */
  readonly withdrawn: WithdrawnEndpoint | null
  /** Tried since the path last worked. */
  readonly past: readonly string[]
  readonly stampS: number | null
  readonly handshakeAt: number
  /**
   * Bytes received when the path's tunnel broke; null once more came. Until then the last handshake proves
   * only the tunnel.
   */
  readonly cutBytes: number | null
  /** Since then the peer is heard without a handshake. */
  readonly heardAt: number | null
  /** See `isCrossed` below. */
  readonly isRepeated: boolean
  readonly at: number
}

interface WithdrawnEndpoint {
  readonly endpoint: string
  readonly bytes: number
}

export interface EndpointChoice {
  readonly state: EndpointSearch
  readonly path: PathKind
  readonly why: string
  /** For WireGuard; null keeps its own. */
  readonly endpoint: string | null
  readonly isAnew: boolean
}

/**
 * A working path keeps WireGuard's endpoint, which roams with the peer, unless the peer has replaced it.
 * Otherwise each candidate gets {@link CANDIDATE_MS} in turn, the untried first. The tunnel is the second,
 * for peers whose best address fails.
 * @param repeats true on one side of each pair
 */
export function chooseEndpoint(
  before: EndpointSearch | null,
  addresses: readonly string[],
  tunnel: string | null,
  seen: WireguardPeer | null,
  now: number,
  wallMs: number,
  repeats: boolean,
): EndpointChoice {
  const candidates = tunnel === null ? addresses : [...addresses.slice(0, 1), tunnel, ...addresses.slice(1)]
  const handshake = handshakeOf(before, seen, now, wallMs)
  const isFresh = handshake.stampS !== null && now - handshake.handshakeAt < HANDSHAKE_FRESH_MS
  const used = seen?.endpoint ?? null
  // An earlier tunnel's, or an earlier run's.
  const isCut = used !== null && isTunnelEndpoint(used) && used !== tunnel
  const receivedBytes = seen?.receivedBytes ?? 0
  const cutBytes = isCut || before?.cutBytes === receivedBytes ? receivedBytes : null
  const isRelayed = used !== null && used === tunnel
  const path = !isFresh || isCut ? 'none' : isRelayed ? 'relayed' : cutBytes === null ? 'direct' : 'none'
  const isHalf = seen !== null && seen.handshakeS === null && seen.receivedBytes > 0
  const heardAt = isHalf ? (before?.heardAt ?? now) : null
  // Both began a handshake at once, as machines do that learn of each other from one plan. Each drops the
  // answer to its own, and WireGuard retries only after five seconds.
  const isCrossed = heardAt !== null && now - heardAt >= CANDIDATE_UNHEARD_MS && !isCut
  const isOnceMore = repeats && isCrossed && before?.isRepeated !== true
  const withdrawn = withdrawnOf(before, candidates, used, receivedBytes)
  const endpoint = isOnceMore
    ? used
    : isCut && tunnel !== null
      ? tunnel
      : path === 'none'
        ? nextCandidate(before, candidates, seen, now)
        : withdrawn !== null && before !== null
          ? (addresses.find((address) => !before.candidates.includes(address)) ?? null)
          : null
  const past = path === 'none' ? (before?.past ?? []) : []
  return {
    path,
    why: whyOf(path, isCut, handshake.stampS !== null, isFresh),
    endpoint,
    isAnew: endpoint !== null && seen !== null && (isOnceMore || isUnheard(seen)),
    state: {
      candidates,
      ...handshake,
      cutBytes,
      withdrawn,
      past: candidates.filter((each) => past.includes(each) || each === (endpoint ?? used)),
      heardAt,
      isRepeated: path === 'none' && (isOnceMore || before?.isRepeated === true),
      at: now,
      // A path is lost only after a long silence, so its endpoint has had its time.
      ...(endpoint !== null
        ? { tried: endpoint, triedAt: now }
        : path !== 'none'
          ? { tried: used, triedAt: Number.NEGATIVE_INFINITY }
          : { tried: before?.tried ?? used, triedAt: before?.triedAt ?? now }),
    },
  }
}

function whyOf(path: PathKind, isCut: boolean, hadHandshake: boolean, isFresh: boolean): string {
  if (path !== 'none') return 'handshakes succeed'
  if (isCut) return 'its tunnel is gone'
  if (!hadHandshake) return 'no handshake yet'
  return isFresh
    ? 'nothing received since its tunnel was lost'
    : `no handshake for ${HANDSHAKE_FRESH_MS / 1_000} s`
}

export const isTunnelEndpoint = (endpoint: string): boolean => endpoint.startsWith('127.')

const isUnheard = ({ handshakeS, receivedBytes }: WireguardPeer): boolean =>
  handshakeS === null && receivedBytes === 0

function handshakeOf(before: EndpointSearch | null, seen: WireguardPeer | null, now: number, wallMs: number) {
  const stampS = seen?.handshakeS ?? null
  if (stampS === null) return { stampS, handshakeAt: 0 }
  if (before !== null && before.stampS === stampS) return { stampS, handshakeAt: before.handshakeAt }
  // A changed stamp is younger than the previous look, whatever the wall clock says.
  const oldest = before === null ? Number.POSITIVE_INFINITY : now - before.at
  return { stampS, handshakeAt: now - Math.min(Math.max(wallMs - stampS * 1_000, 0), oldest) }
}

const isWithdrawn = (
  before: EndpointSearch | null,
  candidates: readonly string[],
  endpoint: string | null,
): boolean =>
  endpoint !== null && before?.candidates.includes(endpoint) === true && !candidates.includes(endpoint)

function withdrawnOf(
  before: EndpointSearch | null,
  candidates: readonly string[],
  used: string | null,
  bytes: number,
): WithdrawnEndpoint | null {
  if (used === null || candidates.includes(used)) return null
  if (isWithdrawn(before, candidates, used)) return { endpoint: used, bytes }
  // Behind a symmetric NAT the peer names no endpoint, and this one goes on working.
  const known = before?.withdrawn ?? null
  return known?.endpoint === used && known.bytes === bytes ? known : null
}

function nextCandidate(
  before: EndpointSearch | null,
  candidates: readonly string[],
  seen: WireguardPeer | null,
  now: number,
): string | null {
  const first = candidates[0]
  if (first === undefined) return null
  if (seen === null || seen.endpoint === null) return first
  // The interface is from an earlier run: the endpoint in use gets its full time.
  if (before === null) return null
  if (isWithdrawn(before, candidates, before.tried)) return first
  const fresh = candidates.find((candidate) => !before.past.includes(candidate))
  const isHasty = fresh !== undefined && isUnheard(seen) && !before.isRepeated
  if (now - before.triedAt < (isHasty ? CANDIDATE_UNHEARD_MS : CANDIDATE_MS)) return null
  const next = fresh ?? candidates[(candidates.indexOf(before.tried ?? '') + 1) % candidates.length] ?? first
  return next === seen.endpoint && next === before.tried ? null : next
}
