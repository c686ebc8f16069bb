/** Normalises the timestamps in a core's state. */

import { millis, term } from '../../src/core/base/ids.ts'
import { votersOf } from '../../src/core/consensus/voters.ts'
import type { NodeState } from '../../src/core/state.ts'
import { FAR_FUTURE, NOW } from './model.ts'

/** Disables the timers for gossip, heartbeats and problems. Models have transitions for the timers that matter. */
export function disableTimers(state: NodeState): void {
  const { bootstrap, gossip, replication, heartbeats, admission, membership, staleDiskCheck: recall } = state
  // The models have no stale disks.
  recall.positionAtStartup = null
  recall.hasBegun = false
  recall.nextRequestAt = millis(FAR_FUTURE)
  recall.answeredPeers.clear()
  recall.entries.clear()
  recall.votes.clear()
  state.jitter = 1
  state.nextProblemCheckAt = millis(FAR_FUTURE)
  state.problemSince.clear()
  state.lastSeen.clear()
  state.lastSpecs = { ...state.lastSpecs, meshBasis: [], mesh: '', distributionBasis: [], distribution: '' }
  gossip.renewAt = millis(FAR_FUTURE)
  gossip.nextRoundAt = millis(FAR_FUTURE)
  gossip.changes = 0
  gossip.endpointChanges = 0
  gossip.digest = null
  heartbeats.nextAt = millis(FAR_FUTURE)
  heartbeats.sentStatus = ''
  heartbeats.sentUrgentStatus = ''
  heartbeats.lastSent = { statuses: '', planIndex: 0, at: millis(FAR_FUTURE) }
  heartbeats.serverCursor = 0
  heartbeats.view = {
    term: term(0),
    version: 0,
    nodes: new Map(),
    datastore: null,
    ahead: null,
    holder: null,
  }
  heartbeats.statuses.clear()
  heartbeats.planIndexes.clear()
  heartbeats.seenViewVersions.clear()
  admission.nextRequestAt = millis(FAR_FUTURE)
  admission.lookupAt = millis(FAR_FUTURE)
  admission.serverCursor = 0
  admission.nextRemovalNotificationAt.clear()
  membership.term = term(0)
  membership.checkAt = millis(FAR_FUTURE)
  state.downtime.members.clear()
  state.downtime.checkAt = millis(FAR_FUTURE)
  membership.removal = null
  bootstrap.nextCandidacyAt = millis(FAR_FUTURE)
  bootstrap.backoffMs = 1
  bootstrap.readySince = millis(NOW)
  bootstrap.firstCandidacyAt = null
  bootstrap.rivalAttemptAt = null
  bootstrap.rivalRetransmittedAt = null
  const { candidacy } = bootstrap
  if (candidacy !== null) {
    candidacy.retryAt = millis(FAR_FUTURE)
    candidacy.retryMs = 0
    if (candidacy.quorumAt !== null) candidacy.quorumAt = millis(NOW)
  }
  replication.electionAt = millis(FAR_FUTURE)
  replication.leaderLastSeenAt = millis(NOW)
  replication.unansweredHeartbeatAt = millis(NOW)
  replication.leaderlessSince = null
  const { leadership, ackedAt: acked } = replication
  // Disable check-quorum. A leader that steps down is equivalent to one whose messages are lost.
  acked.clear()
  if (leadership === null) return
  for (const id of votersOf(state)) acked.set(id, millis(NOW))
  leadership.heartbeatAt = millis(FAR_FUTURE)
  leadership.publishAt = millis(FAR_FUTURE)
  if (leadership.pending !== null) leadership.pending.retryAt = millis(FAR_FUTURE)
}
