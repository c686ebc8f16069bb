/**
 * Lets a node find and join an existing cluster.
 *
 * A node does not form a new cluster while a peer claims that one already exists. Anyone with the token can make that
 * claim, and could use it to block bootstrap. A claim therefore expires after a short time, unless the node has
 * verified the signatures on that cluster's initial state (genesis).
 */

import { setBounded } from '../base/bounded-map.ts'
import type { Digest, Millis, NodeId } from '../base/ids.ts'
import type { NodeRecord } from '../base/record.ts'
import { deadlineAfter, log, logRejectedMessage, persist, type Step, send } from '../base/step.ts'
import {
  GENESIS_PROOF_TIMEOUT_MS,
  GENESIS_REQUEST_INTERVAL_MS,
  ORPHAN_DATA_TIMEOUT_MS,
  REFUSED_GENESIS_RETRY_INTERVAL_MS,
} from '../base/timing.ts'
import { isNodePresent } from '../gossip/gossip.ts'
import { type CommittedGenesis, computeGenesisId, verifyCommittedGenesis } from '../plan/genesis.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import type { JoiningState } from './state.ts'

export const initialJoiningState = (now: Millis): JoiningState => ({
  nextRequestAt: now,
  lastRefusal: '',
  proven: new Map(),
  claimed: new Map(),
  trustedClaimCount: 0,
  orphanDataSeenAt: null,
})

/** How many other clusters are remembered. The limit is low, because one token should have only one cluster. */
const PROVEN_CLUSTERS_MAX = 4
const CLAIMED_CLUSTERS_MAX = 64
/**
 * Bootstrap pauses when a peer claims that a cluster already exists. Only this many unproven claims are honoured, so
 * that false claims cannot block bootstrap forever.
 */
const TRUSTED_CLAIMS_MAX = 3

/** Whether this node believes that the cluster exists: it is proven, or the time for proving it has not run out. */
export function isClusterBelieved({ genesisId, joining }: NodeState, id: Digest, now: Millis): boolean {
  return id === genesisId || joining.proven.has(id) || now < (joining.claimed.get(id) ?? now)
}

/** Whether bootstrap should still wait because of a peer that has datastore files but no cluster. */
export const isOrphanDataBelieved = ({ joining }: NodeState, now: Millis): boolean =>
  now < (joining.orphanDataSeenAt ?? now) + ORPHAN_DATA_TIMEOUT_MS

export function considerRecord(step: Step, from: NodeId, { genesis, datastore }: NodeRecord): void {
  if (genesis === null && datastore) step.state.joining.orphanDataSeenAt ??= step.now
  considerGenesis(step, from, genesis)
}

/** Returns the IDs of this node's cluster and of the credible clusters that its present peers belong to. */
export function visibleGeneses(state: NodeState, now: Millis): Digest[] {
  const genesisIds = [...state.gossip.records.values()]
    .filter((knownRecord) => isNodePresent(state, knownRecord, now))
    .map(({ signed }) => signed.record.genesis)
    .filter((id) => id !== null)
    .filter((id) => isClusterBelieved(state, id, now))
  return [...new Set(state.genesisId === null ? genesisIds : [state.genesisId, ...genesisIds])].sort()
}

/** Requests the genesis of a cluster that a peer advertises, in order to verify or join that cluster. */
export function considerGenesis(step: Step, from: NodeId, advertisedId: Digest | null): void {
  const { state, now } = step
  const { joining, settings, genesisId } = state
  if (advertisedId === null || advertisedId === genesisId) return

  const isProven = joining.proven.has(advertisedId)
  if (!isProven) recordClaim(step, advertisedId)

  // A node without a cluster fetches the genesis of the peer's cluster even if it refused to join that cluster before,
  // because the reason may have been fixed since.
  const mayJoin = genesisId === null && state.blocked === null
  if ((isProven && !mayJoin) || now < joining.nextRequestAt) return
  if (genesisId === null && settings.pin !== null && settings.pin !== advertisedId) return

  joining.nextRequestAt = deadlineAfter(
    step,
    joining.lastRefusal === '' || !isProven ? GENESIS_REQUEST_INTERVAL_MS : REFUSED_GENESIS_RETRY_INTERVAL_MS,
  )
  send(step, from, { kind: 'genesis.pull' })
}

function recordClaim(step: Step, advertisedId: Digest): void {
  const { joining } = step.state
  if (joining.claimed.has(advertisedId)) return

  const isTrusted = joining.trustedClaimCount < TRUSTED_CLAIMS_MAX
  if (isTrusted) joining.trustedClaimCount += 1

  const trustedUntil = isTrusted ? deadlineAfter(step, GENESIS_PROOF_TIMEOUT_MS) : step.now
  setBounded(joining.claimed, advertisedId, trustedUntil, CLAIMED_CLUSTERS_MAX)
}

export function handleGenesisPull(step: Step, from: NodeId): void {
  const { durable, joining } = step.state
  const localGenesis = durable.genesis === null ? [] : [durable.genesis]
  for (const certified of [...localGenesis, ...joining.proven.values()]) {
    send(step, from, { kind: 'genesis.share', certified })
  }
}

/** Verifies a received genesis, and joins its cluster if possible. Otherwise remembers that the cluster exists. */
export function handleGenesisShare(
  step: Step,
  from: NodeId,
  { certified }: MessageOf<'genesis.share'>,
): void {
  const { state, crypto } = step
  const { joining } = state
  const advertisedId = computeGenesisId(crypto, certified.genesis)
  if (advertisedId === state.genesisId) return

  const mayJoin = state.genesisId === null && state.blocked === null
  // Skip the costly verification of the received genesis, which can have hundreds of signatures, unless this node could
  // join that cluster or a peer has advertised it.
  if (!mayJoin && !joining.claimed.has(advertisedId)) return

  const id = verifyCommittedGenesis(crypto, state.settings.networkId, certified)
  if (id === null) {
    logRejectedMessage(step, from, 'genesis', 'its certificate does not prove it')
    return
  }

  const reason = mayJoin ? joinRefusal(step, id, certified) : 'this node has its own'
  if (reason === null) {
    persist(step, { genesis: certified })
    return
  }

  joining.claimed.delete(id)
  setBounded(joining.proven, id, certified, PROVEN_CLUSTERS_MAX)

  const refusal = `${id} ${reason}`
  if (!mayJoin || joining.lastRefusal === refusal) return
  joining.lastRefusal = refusal
  log(step, 'warn', 'genesis.not-joined', { genesis: id, why: reason })
}

function joinRefusal(step: Step, id: Digest, { genesis }: CommittedGenesis): string | null {
  const { state, now } = step
  const { pin, expect } = state.settings

  if (pin !== null) return pin === id ? null : 'the token is pinned to another cluster'
  if (genesis.expect !== expect) {
    return `it expects ${genesis.expect} machine${genesis.expect === 1 ? '' : 's'}, this node ${expect}`
  }
  return visibleGeneses(state, now).some((otherId) => otherId !== id) ? 'two clusters are in sight' : null
}
