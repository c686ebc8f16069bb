/**
 * Chooses which endpoint WireGuard tries for a peer, without doing any I/O. WireGuard's handshake timestamps use the
 * wall clock, which may jump, so a handshake's age is tracked on the monotonic clock once it has been seen.
 */

import type { PathKind } from '../../../core/plan/orders.ts'
import { CANDIDATE_MS, CANDIDATE_UNHEARD_MS, HANDSHAKE_FRESH_MS } from './mesh-timing.ts'
import type { WireguardPeer } from './wg.ts'

export interface EndpointSearch {
  readonly candidates: readonly string[]
  readonly tried: string | null
  /** When muster started trying the peer's current endpoint. It is -Infinity while that endpoint works. */
  readonly triedAt: number
  /**
   * Set if WireGuard still uses an endpoint that the peer no longer advertises. Cleared when a packet from the peer
   * arrives, which shows that the endpoint still works.
   */
  readonly withdrawn: WithdrawnEndpoint | null
  /** The WireGuard endpoints that have been tried since the peer was last reachable. */
  readonly past: readonly string[]
  readonly stampS: number | null
  readonly handshakeAt: number
  /**
   * WireGuard's received-bytes counter when the TCP tunnel to the peer broke, or null once more data has arrived. It
   * prevents a handshake that went through the tunnel from being mistaken for a working direct connection.
   */
  readonly cutBytes: number | null
  /** When the first packet from the peer was seen. It is tracked only until a WireGuard handshake completes. */
  readonly heardAt: number | null
  /** Whether muster has already restarted the WireGuard handshake after both peers initiated one at the same time. */
  readonly isRepeated: boolean
  readonly at: number
}

interface WithdrawnEndpoint {
  readonly endpoint: string
  readonly bytes: number
}

type Handshake = Pick<EndpointSearch, 'stampS' | 'handshakeAt'>

interface TunnelUse {
  readonly isTunnelGone: boolean
  readonly isRelayed: boolean
  readonly cutBytes: number | null
}

export interface EndpointChoice {
  readonly state: EndpointSearch
  readonly path: PathKind
  readonly why: string
  /** The endpoint to set in WireGuard, or null to keep the current one. */
  readonly endpoint: string | null
  readonly isAnew: boolean
}

/**
 * Chooses a peer's endpoint. A working path keeps its endpoint, which roams with the peer, unless the peer has
 * advertised a replacement. Otherwise each candidate is tried for {@link CANDIDATE_MS}, untried ones first. The TCP
 * tunnel is tried second, right after the peer's best address.
 * @param repeats whether this side restarts the handshake after a collision; true on one side of each pair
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
  const used = seen?.endpoint ?? null
  const receivedBytes = seen?.receivedBytes ?? 0
  const handshake = handshakeOf(before, seen, now, wallMs)
  // Detect that the peer's WireGuard endpoint is the loopback socket of a TCP tunnel that no longer exists, for example
  // after a daemon restart.
  const isTunnelGone = used !== null && isTunnelEndpoint(used) && used !== tunnel
  const cutBytes = isTunnelGone || before?.cutBytes === receivedBytes ? receivedBytes : null
  const isRelayed = used !== null && used === tunnel
  const { path, why } = classifyPath(handshake, { isTunnelGone, isRelayed, cutBytes }, now)
  const heardAt = handshakePendingSince(before, seen, now)
  const wasRestarted = before?.isRepeated === true
  const shouldRestart = repeats && !wasRestarted && !isTunnelGone && hasCollided(heardAt, now)
  const withdrawn = withdrawnOf(before, candidates, used, receivedBytes)

  let endpoint: string | null = null
  if (shouldRestart) endpoint = used
  else if (isTunnelGone && tunnel !== null) endpoint = tunnel
  else if (path === 'none') endpoint = nextCandidate(before, candidates, seen, now)
  else if (withdrawn !== null) endpoint = newlyAdvertised(before, addresses)

  const { tried, triedAt } = trialOf(before, path, endpoint, used, now)
  const past = path === 'none' ? (before?.past ?? []) : []
  return {
    path,
    why,
    endpoint,
    isAnew: endpoint !== null && seen !== null && (shouldRestart || isUnheard(seen)),
    state: {
      candidates,
      tried,
      triedAt,
      withdrawn,
      past: candidates.filter((each) => past.includes(each) || each === (endpoint ?? used)),
      stampS: handshake.stampS,
      handshakeAt: handshake.handshakeAt,
      cutBytes,
      heardAt,
      isRepeated: path === 'none' && (shouldRestart || wasRestarted),
      at: now,
    },
  }
}

function classifyPath(
  { stampS, handshakeAt }: Handshake,
  { isTunnelGone, isRelayed, cutBytes }: TunnelUse,
  now: number,
): Pick<EndpointChoice, 'path' | 'why'> {
  if (isTunnelGone) return { path: 'none', why: 'its tunnel is gone' }
  if (stampS === null) return { path: 'none', why: 'no handshake yet' }
  if (now - handshakeAt >= HANDSHAKE_FRESH_MS) {
    return { path: 'none', why: `no handshake for ${HANDSHAKE_FRESH_MS / 1_000} s` }
  }
  if (isRelayed) return { path: 'relayed', why: 'handshakes succeed' }
  if (cutBytes !== null) return { path: 'none', why: 'nothing received since its tunnel was lost' }
  return { path: 'direct', why: 'handshakes succeed' }
}

function handshakePendingSince(
  before: EndpointSearch | null,
  seen: WireguardPeer | null,
  now: number,
): number | null {
  const isPending = seen !== null && seen.handshakeS === null && seen.receivedBytes > 0
  return isPending ? (before?.heardAt ?? now) : null
}

/**
 * If packets arrive from the peer but no WireGuard handshake completes, assume that both sides initiated a handshake at
 * the same time. Each side then drops the other's response, and WireGuard retries only after five seconds.
 */
const hasCollided = (heardAt: number | null, now: number): boolean =>
  heardAt !== null && now - heardAt >= CANDIDATE_UNHEARD_MS

function newlyAdvertised(before: EndpointSearch | null, addresses: readonly string[]): string | null {
  if (before === null) return null
  return addresses.find((address) => !before.candidates.includes(address)) ?? null
}

/** Returns which endpoint WireGuard is trying for the peer, and since when. */
function trialOf(
  before: EndpointSearch | null,
  path: PathKind,
  chosen: string | null,
  used: string | null,
  now: number,
): Pick<EndpointSearch, 'tried' | 'triedAt'> {
  if (chosen !== null) return { tried: chosen, triedAt: now }
  // The trial of a working endpoint counts as over, so that muster tries the next endpoint as soon as this one fails.
  if (path !== 'none') return { tried: used, triedAt: Number.NEGATIVE_INFINITY }
  return { tried: before?.tried ?? used, triedAt: before?.triedAt ?? now }
}

export const isTunnelEndpoint = (endpoint: string): boolean => endpoint.startsWith('127.')

const isUnheard = ({ handshakeS, receivedBytes }: WireguardPeer): boolean =>
  handshakeS === null && receivedBytes === 0

function handshakeOf(
  before: EndpointSearch | null,
  seen: WireguardPeer | null,
  now: number,
  wallMs: number,
): Handshake {
  const stampS = seen?.handshakeS ?? null
  if (stampS === null) return { stampS, handshakeAt: 0 }
  if (before !== null && before.stampS === stampS) return { stampS, handshakeAt: before.handshakeAt }
  // A WireGuard handshake that is new since the last poll cannot be older than that poll. Cap its age accordingly,
  // because its timestamp comes from the wall clock, which can jump.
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
  // WireGuard uses an endpoint that the peer no longer advertises. Stop treating the endpoint as stale once data
  // arrives from it, because a peer behind a symmetric NAT can be reachable at an endpoint that it does not know.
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
  // After a daemon restart, WireGuard may still have an endpoint for the peer. Return null to try that endpoint first.
  if (before === null) return null
  if (isWithdrawn(before, candidates, before.tried)) return first
  const fresh = candidates.find((candidate) => !before.past.includes(candidate))
  const isShortTrial = fresh !== undefined && isUnheard(seen) && !before.isRepeated
  if (now - before.triedAt < (isShortTrial ? CANDIDATE_UNHEARD_MS : CANDIDATE_MS)) return null
  const next = fresh ?? candidates[(candidates.indexOf(before.tried ?? '') + 1) % candidates.length] ?? first
  return next === seen.endpoint && next === before.tried ? null : next
}
