/**
 * Decides when a server exposes manifests to k3s or k0s (rule 13 of docs/protocol.md). Both reapply the files on disk
 * at any time, and delete objects that are missing from them. A server therefore exposes manifests only under a lease,
 * which the leader's heartbeats renew while the server's plan is current.
 *
 * An old version is never applied after a newer one. A server withdraws a manifest as soon as its plan has a new
 * version. It installs the new version once all servers have that plan, or after MANIFEST_HANDOVER_MS. By then the
 * lease of a partitioned server has expired, even if a deposed leader kept renewing it for LEADER_QUORUM_MS.
 */

import { sameItems } from '../base/codec.ts'
import { type Millis, millis } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import type { Deadline, Step } from '../base/step.ts'
import { MANIFEST_HANDOVER_MS, MANIFEST_LEASE_MS, MANIFEST_STEADY_MS } from '../base/timing.ts'
import { indexOfAllVoters } from '../consensus/heartbeats.ts'
import { isRecalling } from '../consensus/recall.ts'
import { certifiedOf, isLeader, isOldCopy } from '../consensus/voters.ts'
import { manifestsOf } from '../kubernetes/settings.ts'
import { type CertifiedPlan, isServer, type Plan } from '../plan/plan.ts'
import { isDistributionHeldBack } from '../plan/rollback-restore.ts'
import type { Lease, ManifestState, NodeState } from '../state.ts'

export const startManifests = (now: Millis): ManifestState => ({
  lease: null,
  ordered: [],
  orderedUntil: now,
})

/**
 * A server may apply manifests only while it has a lease. Renewals are passed to the manifest reconciler at most this
 * often, because the leader renews its own lease on every event.
 */
const RENEWAL_MIN_MS = 1_000

export function tickManifests(step: Step): void {
  const { state } = step
  const certified = certifiedOf(state)
  if (certified === null) return
  const { distribution: kind, k3s } = certified.plan.settings
  if (!isKubernetes(kind)) return
  const { manifests: own } = state
  own.lease = renewed(step, certified)
  // Apply manifests only after being in contact with the leader for MANIFEST_STEADY_MS. A shorter contact could be a
  // burst of old heartbeats from a stalled connection, and this server's manifests could be outdated.
  const lease =
    own.lease !== null && own.lease.renewedAt - own.lease.since >= MANIFEST_STEADY_MS ? own.lease : null
  const due = lease === null ? [] : dueNames(step, lease)
  const until = lease === null ? null : endOf(lease)
  const isWanted = isServer(certified.plan, state.id)
  const basis = [k3s?.manifests, isWanted, lease, due.length]
  const isRenewal = until !== null && due.length > 0 && until - own.orderedUntil >= RENEWAL_MIN_MS
  if (sameItems(own.ordered, basis) && !isRenewal) return
  own.ordered = basis
  own.orderedUntil = until ?? step.now
  step.effects.push({ kind: 'manifests', order: { kind, planned: manifestsOf(k3s), isWanted, due, until } })
}

const endOf = ({ renewedAt }: Lease): Millis => millis(renewedAt + MANIFEST_LEASE_MS)

function renewed({ state, now }: Step, certified: CertifiedPlan): Lease | null {
  const { plan, index } = certified
  if (!mayApply(state, plan)) return null
  const at = confirmedAt(state, certified, now)
  const last = state.manifests.lease
  const running = last !== null && now < endOf(last) ? last : null
  const isFresh = at !== null && now < at + MANIFEST_LEASE_MS
  const lease = running ?? (isFresh ? { since: at, renewedAt: at, seen: [], planned: undefined } : null)
  if (lease === null) return null
  if (isFresh) lease.renewedAt = at
  const planned = plan.settings.k3s?.manifests
  if (lease.planned === planned) return lease
  lease.planned = planned
  lease.seen = (planned ?? []).map(
    (manifest) =>
      lease.seen.find(({ name, sha256 }) => name === manifest.name && sha256 === manifest.sha256) ?? {
        ...manifest,
        at: now,
        index,
        isDue: false,
      },
  )
  return lease
}

/** Whether this server may apply manifests. Only datastore members may, and there are none during a restore. */
const mayApply = (state: NodeState, plan: Plan): boolean =>
  plan.datastore.members.includes(state.id) &&
  !isDistributionHeldBack(state, plan) &&
  state.blocked === null &&
  !isRecalling(state) &&
  !isOldCopy(state)

/**
 * Returns when the leader last confirmed that this node has the latest plan, or null. As in Raft, a new leader can
 * confirm that only after its first commit.
 */
function confirmedAt(state: NodeState, { term, index }: CertifiedPlan, now: Millis): Millis | null {
  if (isLeader(state)) return term === state.replication.leaderTerm ? now : null
  const { lastLead } = state.heartbeats
  return lastLead !== null && lastLead.term === term && lastLead.planIndex <= index ? lastLead.at : null
}

function dueNames({ state }: Step, { seen, renewedAt }: Lease): string[] {
  for (const manifest of seen) {
    if (manifest.isDue) continue
    const ofAll = isLeader(state) ? indexOfAllVoters(state) : (state.heartbeats.lastLead?.indexOfAll ?? -1)
    manifest.isDue = ofAll >= manifest.index || renewedAt - manifest.at >= MANIFEST_HANDOVER_MS
  }
  return seen.filter(({ isDue }) => isDue).map(({ name }) => name)
}

export const manifestDeadlines = ({ manifests: { lease } }: NodeState): Deadline[] =>
  lease === null || lease.seen.length === 0 ? [] : [{ at: endOf(lease), why: 'the manifests’ lease ends' }]
