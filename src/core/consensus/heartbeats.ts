/**
 * Tracks liveness with heartbeats. Idle agents send one to the leader every 4 s, or less often in a large cluster, and
 * voters reply to the leader's. The leader keeps an in-memory view of all members, and includes changes to that view in
 * its messages.
 *
 * `lead` is the leader's heartbeat, and `beat` is a member's. A `beat` carries the member's status in `facts`, and the
 * version of the view that the member has in `seen`.
 */

import { sortedBy, toComparableText } from '../base/codec.ts'
import { generationTag, type Millis, millis, type NodeId, type Term, term } from '../base/ids.ts'
import { type Deadline, deadlineAfter, type Step, send } from '../base/step.ts'
import {
  LEADER_HEARTBEAT_INTERVAL_MS,
  MEMBER_HEARTBEAT_INTERVAL_MS,
  RECONNECT_GRACE_MS,
  SHARED_PROBLEM_TTL_MS,
  STATUS_RESEND_INTERVAL_MS,
} from '../base/timing.ts'
import type { OsReport } from '../plan/os.ts'
import { memberOf } from '../plan/plan.ts'
import type { DatastoreView, LeaderView, MessageOf, NodeStatusReport, OsSummary } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import type { NodeStage } from '../status/status.ts'
import { followLeader, recordVoterAck } from './election.ts'
import { agentHeartbeatMs, peerTimeoutMs, statusStaleAfterMs } from './heartbeat-timing.ts'
import { sharePlan } from './plan-sync.ts'
import type { HeartbeatState, VersionedNodeView } from './state.ts'
import { committedOf, connectedServer, isLeader, planOf, votersOf } from './voters.ts'

export const initialHeartbeatState = (now: Millis): HeartbeatState => ({
  view: {
    term: term(0),
    version: 0,
    nodes: new Map(),
    datastore: null,
    ahead: null,
    holder: null,
  },
  statuses: new Map(),
  heartbeatsAt: new Map(),
  reconnectDeadlines: new Map(),
  planIndexes: new Map(),
  seenViewVersions: new Map(),
  nextAt: now,
  sentStatus: '',
  sentStatusAt: now,
  lastSent: { statuses: '', planIndex: 0, at: now },
  sentUrgentStatus: '',
  serverCursor: 0,
  lastLeaderHeartbeat: null,
})

/** Whether a node is alive. A follower trusts the leader's view, and otherwise uses its own last contact. */
export function isAlive(state: NodeState, id: NodeId, now: Millis): boolean {
  if (id === state.id) return true
  const nodeView = state.heartbeats.view.nodes.get(id)
  const hasLeader = state.replication.leader !== null
  if (hasLeader && !isLeader(state) && id !== state.replication.leader && nodeView !== undefined) {
    return nodeView.alive
  }

  return isRecentlySeen(state, id, now)
}

/** Whether the peer recently reported that it is running its recovery system (in-recovery.ts). */
export function isInRecovery({ sharedProblems }: NodeState, id: NodeId, now: Millis): boolean {
  const report = sharedProblems.byPeer.get(id)
  return report?.inRecovery === true && now - report.at < SHARED_PROBLEM_TTL_MS
}

/** Judges a peer's liveness by this node's own contact. A connection is enough, except on the leader. */
const isRecentlySeen = (state: NodeState, id: NodeId, now: Millis): boolean => {
  if (isInRecovery(state, id, now)) return false
  if (!isLeader(state) && state.links.has(id)) return true

  const lastSeenAt = state.lastSeen.get(id)
  if (lastSeenAt === undefined) return false
  return (
    now - lastSeenAt < peerTimeoutMs(state, id) || now < (state.heartbeats.reconnectDeadlines.get(id) ?? 0)
  )
}

/** Whether a node is known to have no A/B slots. A new leader trusts its predecessor until the node has reported. */
export const isSlotless = (state: NodeState, id: NodeId): boolean =>
  id === state.id ? state.os.hasNoSlots : (state.heartbeats.view.nodes.get(id)?.slotless ?? false)

/**
 * Whether a node's last status report is outdated: the node still sends messages, but has stopped sending the
 * heartbeats that carry its status. This happens when a node learns that it was removed.
 */
function hasStaleStatus(state: NodeState, id: NodeId): boolean {
  const { replication, heartbeats, lastSeen } = state
  const { leadership } = replication
  if (leadership === null) return false
  const lastHeartbeatAt = Math.max(heartbeats.heartbeatsAt.get(id) ?? 0, leadership.since)
  return (lastSeen.get(id) ?? 0) - lastHeartbeatAt >= statusStaleAfterMs(state)
}

/**
 * Returns a node's state for `muster status`, such as `ready`. A connected node that sends no heartbeats is shown as
 * `blocked`, but only after a delay, because it may just have resumed from suspend.
 */
function reportedStage(state: NodeState, id: NodeId): NodeStage {
  const status = state.heartbeats.statuses.get(id)
  if (status === undefined) return 'discovering'
  if (!hasStaleStatus(state, id)) return status.stage

  const connectedMs = (state.lastSeen.get(id) ?? 0) - (state.links.get(id) ?? 0)
  return connectedMs >= statusStaleAfterMs(state) ? 'blocked' : 'discovering'
}

/** Whether a node is alive and still sends its status. */
export const isReporting = (state: NodeState, id: NodeId, now: Millis): boolean =>
  isAlive(state, id, now) && !hasStaleStatus(state, id)

/** Sends heartbeats immediately when a voter connects, so that a starting voter learns who the leader is. */
export function handleVoterConnect({ state, now }: Step, id: NodeId): void {
  const { leadership } = state.replication
  if (leadership !== null && votersOf(state).includes(id)) leadership.heartbeatAt = now
}

/** Gives a peer time to reconnect before it counts as down. Call this while `state.links` still lists the peer. */
export function handleNodeDisconnect(step: Step, id: NodeId): void {
  const { state, now } = step
  if (isLeader(state) && isRecentlySeen(state, id, now)) {
    state.heartbeats.reconnectDeadlines.set(id, deadlineAfter(step, RECONNECT_GRACE_MS))
  } else {
    state.heartbeats.reconnectDeadlines.delete(id)
  }
}

/**
 * The functions that build this node's status for the leader: either the full status, or only the fields whose changes
 * must be sent at once, without waiting for the next heartbeat.
 */
export interface LocalStatusBuilder {
  readonly buildFull: (step: Step) => NodeStatusReport
  readonly buildUrgent: (step: Step) => string
}

export function tickHeartbeats(step: Step, localStatus: LocalStatusBuilder): void {
  const { state, now } = step
  if (committedOf(state) === null || state.blocked !== null) return

  const { leadership } = state.replication
  if (leadership !== null) {
    // The leader's heartbeat lists the live nodes. Delay it while received messages are unprocessed, or their senders
    // could be listed as unreachable. A new leader's first heartbeat is never delayed.
    const isNewLeader = state.heartbeats.view.term !== state.replication.leaderTerm
    if (now < leadership.heartbeatAt || (step.isBehind && !isNewLeader)) return

    leadership.heartbeatAt = deadlineAfter(step, LEADER_HEARTBEAT_INTERVAL_MS)
    refreshView(step, localStatus.buildFull(step))
    sendLeaderHeartbeats(step)
    return
  }

  const { leader } = state.replication
  const urgentStatus = localStatus.buildUrgent(step)
  if (leader !== null && urgentStatus !== state.heartbeats.sentUrgentStatus) {
    state.heartbeats.sentUrgentStatus = urgentStatus
    state.heartbeats.nextAt = deadlineAfter(step, MEMBER_HEARTBEAT_INTERVAL_MS)
    sendMemberHeartbeat(step, leader, localStatus.buildFull(step))
  }

  if (now < state.heartbeats.nextAt) return
  state.heartbeats.nextAt = deadlineAfter(step, MEMBER_HEARTBEAT_INTERVAL_MS)
  sendDueHeartbeat(step, localStatus.buildFull(step))
}

/** Leader only: updates the view of all members, and raises its version if anything has changed. */
function refreshView(step: Step, localStatus: NodeStatusReport): void {
  const { state, now } = step
  const { heartbeats, replication } = state
  const { nodes: lastKnownNodes } = heartbeats.view
  if (heartbeats.view.term !== replication.leaderTerm) resetView(state)

  heartbeats.statuses.set(state.id, localStatus)
  const { view } = heartbeats
  const version = view.version + 1
  let hasChanged = false

  for (const { id } of planOf(state)?.members ?? []) {
    const alive = id === state.id || isRecentlySeen(state, id, now)
    const status = heartbeats.statuses.get(id)
    const stage = reportedStage(state, id)
    const os = osSummary(status?.os ?? null)
    const slotless = (status ?? lastKnownNodes.get(id))?.slotless ?? false

    const previous = view.nodes.get(id)
    const isSame = previous?.alive === alive && previous.stage === stage && previous.slotless === slotless
    const { serving, unready } = status ?? {}
    const hasSameChecks =
      previous?.unready === unready && JSON.stringify(previous?.serving) === JSON.stringify(serving)
    const distributionVersion = status?.distribution?.version ?? undefined
    const hasSameVersion = previous?.distributionVersion === distributionVersion
    if (isSame && isSameOs(previous.os, os) && hasSameChecks && hasSameVersion) continue

    const checks = { ...(serving && { serving }), ...(unready && { unready }) }
    view.nodes.set(id, {
      id,
      alive,
      stage,
      os,
      slotless,
      version,
      ...checks,
      ...(distributionVersion && { distributionVersion }),
    })
    hasChanged = true
  }

  const datastore = bestDatastoreReport(state, now)
  if (JSON.stringify(datastore) !== JSON.stringify(view.datastore)) {
    view.datastore = datastore
    hasChanged = true
  }

  if (hasChanged) view.version = version
}

/** Discards what this node knew about the members before its leadership began. */
function resetView({ heartbeats, replication }: NodeState): void {
  heartbeats.view = {
    term: replication.leaderTerm,
    version: 1,
    nodes: new Map(),
    datastore: null,
    ahead: null,
    excused: heartbeats.view.excused,
    idle: heartbeats.view.idle,
    holder: null,
  }
  heartbeats.statuses.clear()
  heartbeats.heartbeatsAt.clear()
  heartbeats.reconnectDeadlines.clear()
  heartbeats.planIndexes.clear()
  heartbeats.seenViewVersions.clear()
}

/** The maximum length of a node's OS upgrade error in the status that the leader sends to all members. */
const PROBLEM_LENGTH_MAX = 160

function osSummary(report: OsReport | null): OsSummary | null {
  if (report === null) return null
  const { slot, version, digest, staged, fetched, open, localTime, trial, problem, levels } = report
  return {
    slot,
    version,
    digest,
    staged,
    fetched,
    open,
    ...(localTime !== undefined && { localTime }),
    trial,
    problem: problem?.slice(0, PROBLEM_LENGTH_MAX) ?? null,
    ...(levels !== undefined && { levels }),
  }
}

function isSameOs(a: OsSummary | null, b: OsSummary | null): boolean {
  if (a === null || b === null) return a === b
  return (
    a.slot === b.slot &&
    a.version === b.version &&
    a.digest === b.digest &&
    a.staged === b.staged &&
    a.open === b.open &&
    a.localTime === b.localTime &&
    a.trial === b.trial &&
    a.problem === b.problem &&
    a.levels?.fallback === b.levels?.fallback &&
    a.levels?.recovery === b.levels?.recovery &&
    a.fetched?.bytes === b.fetched?.bytes &&
    a.fetched?.size === b.fetched?.size
  )
}

/** Picks the best of the members' datastore reports: a healthy one if possible, then the one with the most members. */
function bestDatastoreReport(state: NodeState, now: Millis): DatastoreView | null {
  const members = new Set(planOf(state)?.members.map(({ id }) => id))
  const reportingNodes = [...state.heartbeats.statuses].filter(
    ([id]) => id === state.id || (members.has(id) && isReporting(state, id, now)),
  )

  const reports = sortedBy(reportingNodes, ([id]) => id)
    .map(([, status]) => status.datastore)
    .filter((report): report is DatastoreView => report !== null && report.damaged !== true)

  const weight = (report: DatastoreView): number => (report.healthy ? 1_000 : 0) + report.members.length
  return reports.reduce<DatastoreView | null>(
    (best, report) => (best === null || weight(report) > weight(best) ? report : best),
    null,
  )
}

function sendLeaderHeartbeats(step: Step): void {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null) return

  // Only the manifest lease needs this index (manifest-lease.ts), so it is omitted if there are no manifests.
  const indexOfAll = committed.plan.settings.k3s?.manifests === undefined ? -1 : indexOfAllVoters(state)
  for (const id of votersOf(state)) {
    send(step, id, {
      kind: 'lead',
      era: generationTag(committed.plan.era),
      term: state.replication.leaderTerm,
      planIndex: committed.index,
      ...(indexOfAll >= 0 && { indexOfAll }),
      view: viewSince(state, state.heartbeats.seenViewVersions.get(id) ?? 0),
    })
  }
}

/** Leader only: returns the highest plan index that all voters have reached, or -1 if one has not reported. */
export function indexOfAllVoters(state: NodeState): number {
  const localIndex = committedOf(state)?.index ?? -1
  const otherVoters = votersOf(state).filter((id) => id !== state.id)
  return Math.min(localIndex, ...otherVoters.map((id) => state.heartbeats.planIndexes.get(id) ?? -1))
}

/** Returns the changes to the leader's view since `seenVersion`: the full view for 0, and null if nothing changed. */
function viewSince(state: NodeState, seenVersion: number): LeaderView | null {
  const { view } = state.heartbeats
  const isFullView = seenVersion === 0
  if (!isFullView && seenVersion === view.version) return null

  const changedNodes = [...view.nodes.values()].filter((node) => isFullView || node.version > seenVersion)
  const nodes = sortedBy(changedNodes, (node) => node.id).map(({ version: _, ...node }) => node)

  const { version, datastore, ahead: rolloutWaitReason, apps, excused, idle, holder } = view
  return {
    version,
    whole: isFullView,
    nodes,
    datastore,
    ...(rolloutWaitReason === null ? {} : { ahead: rolloutWaitReason }),
    ...(apps === undefined ? {} : { apps }),
    ...(excused === undefined ? {} : { excused }),
    ...(idle === undefined ? {} : { idle }),
    ...(holder === null ? {} : { holder }),
  }
}

export function setRolloutWaitReason(
  { heartbeats: { view } }: NodeState,
  rolloutWaitReason: string | null,
): void {
  if (view.ahead === rolloutWaitReason) return
  view.ahead = rolloutWaitReason
  view.version += 1
}

export function setAwaitedApps(
  { heartbeats: { view } }: NodeState,
  apps: string | undefined,
  excused: LeaderView['excused'],
): void {
  if (view.apps === apps && JSON.stringify(view.excused) === JSON.stringify(excused)) return
  view.apps = apps
  view.excused = excused
  view.version += 1
}

export function setIdleRollouts({ heartbeats: { view } }: NodeState, idle: LeaderView['idle']): void {
  if (JSON.stringify(view.idle) === JSON.stringify(idle)) return
  view.idle = idle
  view.version += 1
}

export function setAddressHolder({ heartbeats: { view } }: NodeState, holder: NodeId | null): void {
  if (view.holder === holder) return
  view.holder = holder
  view.version += 1
}

/** Sends an agent's periodic heartbeat. If no leader is known, asks the servers round-robin who the leader is. */
function sendDueHeartbeat(step: Step, status: NodeStatusReport): void {
  const { state } = step
  const committed = committedOf(state)
  const { leader, role } = state.replication
  if (committed === null) return

  // A node whose promotion is uncommitted counts as an agent, because the leader may have withdrawn that entry.
  const isAgent = role === 'idle' || !committed.plan.voters.includes(state.id)
  if (leader !== null) {
    if (isAgent && !isLeaderUpToDate(step, leader, status)) sendMemberHeartbeat(step, leader, status)
    return
  }

  if (!isAgent || status.stage === 'joining') return
  state.heartbeats.serverCursor += 1
  const server = connectedServer(state, state.heartbeats.serverCursor)
  if (server !== undefined) sendMemberHeartbeat(step, server, status)
}

/** Whether an agent can skip a heartbeat, because its last one is recent and nothing has changed since. */
function isLeaderUpToDate({ state, now }: Step, leader: NodeId, status: NodeStatusReport): boolean {
  const { lastSent } = state.heartbeats
  if (
    now >= lastSent.at + agentHeartbeatMs(state) - MEMBER_HEARTBEAT_INTERVAL_MS / 2 ||
    lastSent.planIndex !== committedOf(state)?.index
  ) {
    return false
  }
  return lastSent.statuses === serialiseStatus(state, leader, status)
}

const serialiseStatus = ({ replication }: NodeState, to: NodeId, status: NodeStatusReport): string =>
  `${to} ${replication.leaderTerm} ${toComparableText(status)}`

function sendMemberHeartbeat(step: Step, to: NodeId, status: NodeStatusReport): void {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null) return

  const { heartbeats, replication } = state
  const serialisedStatus = serialiseStatus(state, to, status)
  const isSameLeader = heartbeats.view.term === replication.leaderTerm
  const isAlreadySent =
    serialisedStatus === heartbeats.sentStatus &&
    step.now < heartbeats.sentStatusAt + STATUS_RESEND_INTERVAL_MS

  send(step, to, {
    kind: 'beat',
    era: generationTag(committed.plan.era),
    term: replication.leaderTerm,
    planIndex: committed.index,
    seen: isSameLeader ? heartbeats.view.version : 0,
    facts: isAlreadySent ? null : status,
  })

  heartbeats.lastSent = { statuses: serialisedStatus, planIndex: committed.index, at: step.now }
  if (to === replication.leader) replication.unansweredHeartbeatAt ??= step.now
  if (isAlreadySent) return
  heartbeats.sentStatus = serialisedStatus
  heartbeats.sentStatusAt = step.now
}

const isLocalGeneration = ({ root }: NodeState, tag: string): boolean =>
  root !== null && generationTag(root.id) === tag

export function handleLeaderHeartbeat(
  step: Step,
  from: NodeId,
  message: MessageOf<'lead'>,
  status: NodeStatusReport,
): void {
  if (!followLeader(step, from, message.term)) return

  const { planIndex, indexOfAll } = message
  step.state.heartbeats.lastLeaderHeartbeat = { term: message.term, planIndex, indexOfAll, at: step.now }
  applyView(step.state, message.term, message.view)
  sendMemberHeartbeat(step, from, status)
}

export function handleMemberHeartbeat(step: Step, from: NodeId, message: MessageOf<'beat'>): void {
  const { state } = step
  const plan = planOf(state)
  if (!isLocalGeneration(state, message.era) || plan === null || memberOf(plan, from) === undefined) return

  if (!isLeader(state)) {
    answerHeartbeat(step, from, 0)
    return
  }

  recordVoterAck(step, from)
  state.heartbeats.planIndexes.set(from, message.planIndex)
  state.heartbeats.heartbeatsAt.set(from, step.now)
  const isCurrentTerm = message.term === state.replication.leaderTerm
  state.heartbeats.seenViewVersions.set(from, isCurrentTerm ? message.seen : 0)
  if (message.facts !== null) state.heartbeats.statuses.set(from, message.facts)

  const committed = committedOf(state)
  if (committed !== null && message.planIndex < committed.index) {
    sharePlan(step, from, message.planIndex)
  }
  // Reply only to agents, because servers get the leader's periodic heartbeats anyway.
  if (!votersOf(state).includes(from)) answerHeartbeat(step, from, isCurrentTerm ? message.seen : 0)
}

function answerHeartbeat(step: Step, to: NodeId, seenVersion: number): void {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null) return
  send(step, to, {
    kind: 'beat.answer',
    era: generationTag(committed.plan.era),
    term: state.replication.leaderTerm,
    leader: state.replication.leader === state.id ? 'me' : state.replication.leader,
    planIndex: committed.index,
    view: isLeader(state) ? viewSince(state, seenVersion) : null,
  })
}

export function handleHeartbeatAnswer(step: Step, from: NodeId, message: MessageOf<'beat.answer'>): void {
  const { state } = step
  const { leader, leaderTerm, role } = state.replication
  if (message.leader !== 'me') {
    // This node sent its heartbeat to a server that is not the leader. If the reply says who the leader is, contact
    // that node, but wait for its answer before accepting it as leader, because it may have failed.
    const needsLeader = isLocalGeneration(state, message.era) && leader === null && role === 'idle'
    if (needsLeader && message.leader !== null && message.term >= leaderTerm) {
      contactReportedLeader(step, message.leader)
    }
    return
  }

  const wasFollowing = leader === from && leaderTerm === message.term
  if (!followLeader(step, from, message.term)) return
  applyView(state, message.term, message.view)
  if (!wasFollowing) state.heartbeats.nextAt = step.now
}

function contactReportedLeader(step: Step, leader: NodeId): void {
  const committed = committedOf(step.state)
  if (committed === null || !committed.plan.voters.includes(leader) || leader === step.state.id) return
  send(step, leader, {
    kind: 'beat',
    era: generationTag(committed.plan.era),
    term: step.state.replication.leaderTerm,
    planIndex: committed.index,
    seen: 0,
    facts: null,
  })
}

function applyView(state: NodeState, fromTerm: Term, leaderView: LeaderView | null): void {
  const { heartbeats } = state
  if (leaderView === null) return
  // The leader sends the members' status once in full and then as diffs. Ignore diffs that precede the full copy.
  const isSameTerm = heartbeats.view.term === fromTerm
  if (!leaderView.whole && !isSameTerm) return
  // Ignore an update that arrives out of order, because it would overwrite newer data that the leader will not resend.
  if (isSameTerm && leaderView.version < heartbeats.view.version) return

  const nodes = leaderView.whole ? new Map<NodeId, VersionedNodeView>() : heartbeats.view.nodes
  for (const node of leaderView.nodes) nodes.set(node.id, { ...node, version: leaderView.version })
  heartbeats.view = {
    term: fromTerm,
    version: leaderView.version,
    nodes,
    datastore: leaderView.datastore,
    ahead: leaderView.ahead ?? null,
    apps: leaderView.apps,
    excused: leaderView.excused,
    idle: leaderView.idle,
    holder: leaderView.holder ?? null,
  }
}

/** Returns the status that a node last reported to this leader, or undefined if it is missing or stale. */
export const reportedStatusOf = (state: NodeState, id: NodeId): NodeStatusReport | undefined =>
  hasStaleStatus(state, id) ? undefined : state.heartbeats.statuses.get(id)

export function heartbeatDeadlines(state: NodeState): Deadline[] {
  if (committedOf(state) === null || state.blocked !== null || isLeader(state)) return []
  return [{ at: millis(state.heartbeats.nextAt), why: 'beat' }]
}
