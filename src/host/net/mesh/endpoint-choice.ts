/**
 * Chooses which endpoint WireGuard tries for a peer, without doing any I/O. WireGuard's handshake timestamps use the
 * wall clock, which may jump, so a handshake's age is tracked on the monotonic clock once it has been seen.
 */

import type { PathKind } from '../../../core/plan/specs.ts'
import {
  ENDPOINT_SHORT_TRIAL_DURATION_MS,
  ENDPOINT_TRIAL_DURATION_MS,
  HANDSHAKE_TTL_MS,
} from './mesh-timing.ts'
import type { WireguardPeer } from './wg.ts'

export interface EndpointSearch {
  readonly candidates: readonly string[]
  /** The endpoint that is being tried, or that works. */
  readonly tried: string | null
  /** When muster started trying the peer's current endpoint. It is -Infinity while that endpoint works. */
  readonly triedAt: number
  /**
   * Set if WireGuard still uses an endpoint that the peer no longer advertises. Cleared when a packet from the peer
   * arrives, which shows that the endpoint still works.
   */
  readonly withdrawn: WithdrawnEndpoint | null
  /** The WireGuard endpoints that have been tried since the peer was last reachable. */
  readonly triedEndpoints: readonly string[]
  /** The wall clock time of the last handshake, in seconds. `handshakeAt` is the same moment on the monotonic clock. */
  readonly handshakeTimestampS: number | null
  readonly handshakeAt: number
  /**
   * WireGuard's received-bytes counter when the TCP tunnel to the peer broke, or null once more data has arrived. It
   * prevents a handshake that went through the tunnel from being mistaken for a working direct connection.
   */
  readonly bytesAtTunnelLoss: number | null
  /** When the first packet from the peer was seen. It is tracked only until a WireGuard handshake completes. */
  readonly firstPacketAt: number | null
  /** Whether muster has already restarted the WireGuard handshake after both peers initiated one at the same time. */
  readonly isHandshakeRestarted: boolean
  readonly updatedAt: number
}

interface WithdrawnEndpoint {
  readonly endpoint: string
  readonly bytes: number
}

type Handshake = Pick<EndpointSearch, 'handshakeTimestampS' | 'handshakeAt'>

interface TunnelUse {
  readonly isTunnelGone: boolean
  readonly isRelayed: boolean
  readonly bytesAtTunnelLoss: number | null
}

export interface EndpointChoice {
  readonly state: EndpointSearch
  readonly path: PathKind
  readonly why: string
  /** The endpoint to set in WireGuard, or null to keep the current one. */
  readonly endpoint: string | null
  readonly restartsHandshake: boolean
}

/**
 * Chooses a peer's endpoint. A working path keeps its endpoint, which roams with the peer, unless the peer has
 * advertised a replacement. Otherwise each candidate is tried for {@link ENDPOINT_TRIAL_DURATION_MS}, untried ones
 * first. The TCP tunnel is tried second, right after the peer's best address.
 * @param restartsOnCollision whether this side restarts the handshake after a collision; true on one side of each pair
 */
export function chooseEndpoint(
  previous: EndpointSearch | null,
  addresses: readonly string[],
  tunnelEndpoint: string | null,
  observed: WireguardPeer | null,
  now: number,
  wallMs: number,
  restartsOnCollision: boolean,
): EndpointChoice {
  const candidates =
    tunnelEndpoint === null ? addresses : [...addresses.slice(0, 1), tunnelEndpoint, ...addresses.slice(1)]
  const currentEndpoint = observed?.endpoint ?? null
  const receivedBytes = observed?.receivedBytes ?? 0
  const handshake = lastHandshake(previous, observed, now, wallMs)

  // Detect that the peer's WireGuard endpoint is the loopback socket of a TCP tunnel that no longer exists, for example
  // after a daemon restart.
  const isTunnelGone =
    currentEndpoint !== null && isTunnelEndpoint(currentEndpoint) && currentEndpoint !== tunnelEndpoint
  // Keep the counter from the loss of the tunnel until it changes, which shows that data has arrived by another path.
  const bytesAtTunnelLoss =
    isTunnelGone || previous?.bytesAtTunnelLoss === receivedBytes ? receivedBytes : null
  const isRelayed = currentEndpoint !== null && currentEndpoint === tunnelEndpoint
  const { path, why: reason } = classifyPath(handshake, { isTunnelGone, isRelayed, bytesAtTunnelLoss }, now)

  const firstPacketAt = handshakePendingSince(previous, observed, now)
  const wasRestarted = previous?.isHandshakeRestarted === true
  const shouldRestart =
    restartsOnCollision && !wasRestarted && !isTunnelGone && hasCollided(firstPacketAt, now)
  const withdrawn = trackWithdrawnEndpoint(previous, candidates, currentEndpoint, receivedBytes)

  let endpoint: string | null = null
  if (shouldRestart) endpoint = currentEndpoint
  else if (isTunnelGone && tunnelEndpoint !== null) endpoint = tunnelEndpoint
  else if (path === 'none') endpoint = nextCandidate(previous, candidates, observed, now)
  else if (withdrawn !== null) endpoint = newlyAdvertised(previous, addresses)

  const { tried, triedAt } = currentTrial(previous, path, endpoint, currentEndpoint, now)
  const triedEndpoints = path === 'none' ? (previous?.triedEndpoints ?? []) : []
  return {
    path,
    why: reason,
    endpoint,
    restartsHandshake:
      endpoint !== null && observed !== null && (shouldRestart || hasReceivedNothing(observed)),
    state: {
      candidates,
      tried,
      triedAt,
      withdrawn,
      triedEndpoints: candidates.filter(
        (candidate) => triedEndpoints.includes(candidate) || candidate === (endpoint ?? currentEndpoint),
      ),
      handshakeTimestampS: handshake.handshakeTimestampS,
      handshakeAt: handshake.handshakeAt,
      bytesAtTunnelLoss,
      firstPacketAt,
      isHandshakeRestarted: path === 'none' && (shouldRestart || wasRestarted),
      updatedAt: now,
    },
  }
}

function classifyPath(
  { handshakeTimestampS, handshakeAt }: Handshake,
  { isTunnelGone, isRelayed, bytesAtTunnelLoss }: TunnelUse,
  now: number,
): Pick<EndpointChoice, 'path' | 'why'> {
  if (isTunnelGone) return { path: 'none', why: 'its tunnel is gone' }
  if (handshakeTimestampS === null) return { path: 'none', why: 'no handshake yet' }
  if (now - handshakeAt >= HANDSHAKE_TTL_MS) {
    return { path: 'none', why: `no handshake for ${HANDSHAKE_TTL_MS / 1_000} s` }
  }
  if (isRelayed) return { path: 'relayed', why: 'handshakes succeed' }
  if (bytesAtTunnelLoss !== null) return { path: 'none', why: 'nothing received since its tunnel was lost' }
  return { path: 'direct', why: 'handshakes succeed' }
}

function handshakePendingSince(
  previous: EndpointSearch | null,
  observed: WireguardPeer | null,
  now: number,
): number | null {
  const isPending = observed !== null && observed.handshakeS === null && observed.receivedBytes > 0
  return isPending ? (previous?.firstPacketAt ?? now) : null
}

/**
 * If packets arrive from the peer but no WireGuard handshake completes, assume that both sides initiated a handshake at
 * the same time. Each side then drops the other's response, and WireGuard retries only after five seconds.
 */
const hasCollided = (firstPacketAt: number | null, now: number): boolean =>
  firstPacketAt !== null && now - firstPacketAt >= ENDPOINT_SHORT_TRIAL_DURATION_MS

function newlyAdvertised(previous: EndpointSearch | null, addresses: readonly string[]): string | null {
  if (previous === null) return null
  return addresses.find((address) => !previous.candidates.includes(address)) ?? null
}

/** Returns which endpoint WireGuard is trying for the peer, and since when. */
function currentTrial(
  previous: EndpointSearch | null,
  path: PathKind,
  chosenEndpoint: string | null,
  currentEndpoint: string | null,
  now: number,
): Pick<EndpointSearch, 'tried' | 'triedAt'> {
  if (chosenEndpoint !== null) return { tried: chosenEndpoint, triedAt: now }
  // The trial of a working endpoint counts as over, so that muster tries the next endpoint as soon as this one fails.
  if (path !== 'none') return { tried: currentEndpoint, triedAt: Number.NEGATIVE_INFINITY }
  return { tried: previous?.tried ?? currentEndpoint, triedAt: previous?.triedAt ?? now }
}

export const isTunnelEndpoint = (endpoint: string): boolean => endpoint.startsWith('127.')

const hasReceivedNothing = ({ handshakeS, receivedBytes }: WireguardPeer): boolean =>
  handshakeS === null && receivedBytes === 0

function lastHandshake(
  previous: EndpointSearch | null,
  observed: WireguardPeer | null,
  now: number,
  wallMs: number,
): Handshake {
  const handshakeTimestampS = observed?.handshakeS ?? null
  if (handshakeTimestampS === null) return { handshakeTimestampS, handshakeAt: 0 }
  if (previous !== null && previous.handshakeTimestampS === handshakeTimestampS) {
    return { handshakeTimestampS, handshakeAt: previous.handshakeAt }
  }

  // A WireGuard handshake that is new since the last poll cannot be older than that poll. Cap its age accordingly,
  // because its timestamp comes from the wall clock, which can jump.
  const maxAgeMs = previous === null ? Number.POSITIVE_INFINITY : now - previous.updatedAt
  return {
    handshakeTimestampS,
    handshakeAt: now - Math.min(Math.max(wallMs - handshakeTimestampS * 1_000, 0), maxAgeMs),
  }
}

const isWithdrawn = (
  previous: EndpointSearch | null,
  candidates: readonly string[],
  endpoint: string | null,
): boolean =>
  endpoint !== null && previous?.candidates.includes(endpoint) === true && !candidates.includes(endpoint)

function trackWithdrawnEndpoint(
  previous: EndpointSearch | null,
  candidates: readonly string[],
  currentEndpoint: string | null,
  bytes: number,
): WithdrawnEndpoint | null {
  if (currentEndpoint === null || candidates.includes(currentEndpoint)) return null
  if (isWithdrawn(previous, candidates, currentEndpoint)) return { endpoint: currentEndpoint, bytes }

  // WireGuard uses an endpoint that the peer no longer advertises. Stop treating the endpoint as stale once data
  // arrives from it, because a peer behind a symmetric NAT can be reachable at an endpoint that it does not know.
  const withdrawn = previous?.withdrawn ?? null
  return withdrawn?.endpoint === currentEndpoint && withdrawn.bytes === bytes ? withdrawn : null
}

/**
 * Returns the endpoint to try next for an unreachable peer, or null to keep the current one. Untried endpoints come
 * first, and after that the candidates are tried round-robin.
 */
function nextCandidate(
  previous: EndpointSearch | null,
  candidates: readonly string[],
  observed: WireguardPeer | null,
  now: number,
): string | null {
  const bestCandidate = candidates[0]
  if (bestCandidate === undefined) return null
  if (observed === null || observed.endpoint === null) return bestCandidate
  // After a daemon restart, WireGuard may still have an endpoint for the peer. Return null to try that endpoint first.
  if (previous === null) return null
  if (isWithdrawn(previous, candidates, previous.tried)) return bestCandidate

  const untried = candidates.find((candidate) => !previous.triedEndpoints.includes(candidate))
  const isShortTrial = untried !== undefined && hasReceivedNothing(observed) && !previous.isHandshakeRestarted
  if (
    now - previous.triedAt <
    (isShortTrial ? ENDPOINT_SHORT_TRIAL_DURATION_MS : ENDPOINT_TRIAL_DURATION_MS)
  ) {
    return null
  }

  const candidateToTry =
    untried ?? candidates[(candidates.indexOf(previous.tried ?? '') + 1) % candidates.length] ?? bestCandidate
  return candidateToTry === observed.endpoint && candidateToTry === previous.tried ? null : candidateToTry
}
