/**
 * Decides when a server places the cluster's manifests on disk for k3s or k0s (rule 13 of docs/protocol.md).
 *
 * Both distributions may reapply those files at any time, and delete the objects that are missing from them. A server
 * with outdated files could therefore undo a newer change. To prevent this, a server exposes manifests only while it
 * holds a lease. The leader's heartbeats renew the lease as long as the server's plan is current.
 *
 * This ensures that an old version of a manifest is never applied after a newer one:
 * - A server withdraws the old version as soon as its plan contains a new version.
 * - It installs the new version once all servers have that plan, or after MANIFEST_HANDOVER_DELAY_MS. By then, the
 *   lease of a partitioned server has expired, even if a deposed leader kept renewing it for CHECK_QUORUM_TIMEOUT_MS.
 */

import { sameItems } from '../base/codec.ts'
import { type Millis, millis } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import type { Deadline, Step } from '../base/step.ts'
import {
  MANIFEST_HANDOVER_DELAY_MS,
  MANIFEST_LEASE_DURATION_MS,
  MANIFEST_STEADY_AFTER_MS,
} from '../base/timing.ts'
import { indexOfAllVoters } from '../consensus/heartbeats.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
import { committedOf, hasStaleDisk, isLeader } from '../consensus/voters.ts'
import { manifestsOf } from '../kubernetes/settings.ts'
import { type CommittedPlan, isServer, type Plan } from '../plan/plan.ts'
import { isDistributionHeldBack } from '../plan/rollback-restore.ts'
import type { ManifestLease, ManifestState, NodeState } from '../state.ts'

export const initialManifestState = (now: Millis): ManifestState => ({
  lease: null,
  lastSpecInputs: [],
  lastSpecUntil: now,
})

/**
 * A server may apply manifests only while it has a lease. Renewals are passed to the manifest reconciler at most this
 * often, because the leader renews its own lease on every event.
 */
const RENEWAL_MIN_INTERVAL_MS = 1_000

export function tickManifests(step: Step): void {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null) return
  const { distribution: kind, k3s } = committed.plan.settings
  if (!isKubernetes(kind)) return

  const { manifests: manifestState } = state
  manifestState.lease = renewLease(step, committed)

  // Apply manifests only after being in contact with the leader for MANIFEST_STEADY_AFTER_MS. A shorter contact could
  // be a burst of old heartbeats from a stalled connection, and this server's manifests could be outdated.
  const lease =
    manifestState.lease !== null &&
    manifestState.lease.renewedAt - manifestState.lease.since >= MANIFEST_STEADY_AFTER_MS
      ? manifestState.lease
      : null
  const dueManifests = lease === null ? [] : dueManifestNames(step, lease)
  const until = lease === null ? null : leaseExpiry(lease)
  const isServerRole = isServer(committed.plan, state.id)

  const inputs = [k3s?.manifests, isServerRole, lease, dueManifests.length]
  const isRenewal =
    until !== null &&
    dueManifests.length > 0 &&
    until - manifestState.lastSpecUntil >= RENEWAL_MIN_INTERVAL_MS
  if (sameItems(manifestState.lastSpecInputs, inputs) && !isRenewal) return

  manifestState.lastSpecInputs = inputs
  manifestState.lastSpecUntil = until ?? step.now
  step.effects.push({
    kind: 'manifests',
    spec: { kind, planned: manifestsOf(k3s), shouldFetch: isServerRole, due: dueManifests, until },
  })
}

const leaseExpiry = ({ renewedAt }: ManifestLease): Millis => millis(renewedAt + MANIFEST_LEASE_DURATION_MS)

/** Starts or renews the lease if the leader has confirmed this node's plan, and tracks the plan's manifests in it. */
function renewLease({ state, now }: Step, committed: CommittedPlan): ManifestLease | null {
  const { plan, index } = committed
  if (!mayApply(state, plan)) return null

  const confirmationAt = confirmedAt(state, committed, now)
  const previousLease = state.manifests.lease
  const activeLease = previousLease !== null && now < leaseExpiry(previousLease) ? previousLease : null
  const isFresh = confirmationAt !== null && now < confirmationAt + MANIFEST_LEASE_DURATION_MS
  const lease =
    activeLease ??
    (isFresh ? { since: confirmationAt, renewedAt: confirmationAt, seen: [], planned: undefined } : null)
  if (lease === null) return null

  if (isFresh) lease.renewedAt = confirmationAt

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
  !isCheckingForStaleDisk(state) &&
  !hasStaleDisk(state)

/**
 * Returns when the leader last confirmed that this node has the latest plan, or null. As in Raft, a new leader can
 * confirm that only after its first commit.
 */
function confirmedAt(state: NodeState, { term, index }: CommittedPlan, now: Millis): Millis | null {
  if (isLeader(state)) return term === state.replication.leaderTerm ? now : null
  const { lastLeaderHeartbeat: heartbeat } = state.heartbeats
  return heartbeat !== null && heartbeat.term === term && heartbeat.planIndex <= index ? heartbeat.at : null
}

/** Marks the manifests that all servers have received, or whose handover delay has passed, and returns their names. */
function dueManifestNames({ state }: Step, { seen: seenManifests, renewedAt }: ManifestLease): string[] {
  for (const manifest of seenManifests) {
    if (manifest.isDue) continue
    const indexOfAll = isLeader(state)
      ? indexOfAllVoters(state)
      : (state.heartbeats.lastLeaderHeartbeat?.indexOfAll ?? -1)
    manifest.isDue = indexOfAll >= manifest.index || renewedAt - manifest.at >= MANIFEST_HANDOVER_DELAY_MS
  }

  return seenManifests.filter(({ isDue }) => isDue).map(({ name }) => name)
}

export const manifestDeadlines = ({ manifests: { lease } }: NodeState): Deadline[] =>
  lease === null || lease.seen.length === 0
    ? []
    : [{ at: leaseExpiry(lease), why: 'the manifests’ lease ends' }]
