/**
 * Tracks liveness with heartbeats. Agents send one to the leader every 4 s, and voters reply to the leader's. The
 * leader keeps an in-memory view of all members, and includes changes to that view in its messages.
 */

import { asText, sortedBy } from '../base/codec.ts'
import { generationTag, type Millis, millis, type NodeId, type Term, term } from '../base/ids.ts'
import { after, type Deadline, type Step, send } from '../base/step.ts'
import {
  FACTS_REPEAT_MS,
  LEADER_HEARTBEAT_MS,
  MEMBER_HEARTBEAT_MS,
  RECONNECT_MS,
  SHARED_PROBLEM_GONE_MS,
} from '../base/timing.ts'
import type { OsReport } from '../plan/os.ts'
import { memberOf } from '../plan/plan.ts'
import type { DatastoreView, LeaderView, MessageOf, NodeFacts, OsSeen } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import type { NodeStage } from '../status/status.ts'
import { followLeader, voterAnswered } from './election.ts'
import { agentHeartbeatMs, factsStaleAfterMs, peerTimeoutMs } from './heartbeat-timing.ts'
import { sharePlan } from './plan-sync.ts'
import type { HeartbeatState, VersionedNodeView } from './state.ts'
import { certifiedOf, connectedServer, isLeader, planOf, votersOf } from './voters.ts'

export const startHeartbeats = (now: Millis): HeartbeatState => ({
  view: {
    term: term(0),
    version: 0,
    nodes: new Map(),
    datastore: null,
    datastoreVersion: 0,
    ahead: null,
    holder: null,
  },
  facts: new Map(),
  heartbeatsAt: new Map(),
  backBy: new Map(),
  indexes: new Map(),
  seen: new Map(),
  nextAt: now,
  sentFacts: '',
  sentFactsAt: now,
  told: { facts: '', planIndex: 0, at: now },
  sentNews: '',
  askNext: 0,
  lastLead: null,
})

export function isAlive(state: NodeState, id: NodeId, now: Millis): boolean {
  if (id === state.id) return true
  const told = state.heartbeats.view.nodes.get(id)
  const leads = state.replication.leader !== null
  if (leads && !isLeader(state) && id !== state.replication.leader && told !== undefined) return told.alive
  return hearsFrom(state, id, now)
}

/** Whether the peer recently reported that it is running its recovery system (in-recovery.ts). */
export function isInRecovery({ sharedProblems }: NodeState, id: NodeId, now: Millis): boolean {
  const told = sharedProblems.others.get(id)
  return told?.inRecovery === true && now - told.at < SHARED_PROBLEM_GONE_MS
}

const hearsFrom = (state: NodeState, id: NodeId, now: Millis): boolean => {
  if (isInRecovery(state, id, now)) return false
  if (!isLeader(state) && state.links.has(id)) return true
  const heard = state.heard.get(id)
  if (heard === undefined) return false
  return now - heard < peerTimeoutMs(state, id) || now < (state.heartbeats.backBy.get(id) ?? 0)
}

/** Whether a node is known to have no A/B slots. A new leader returns false until the node has reported. */
export const isSlotless = (state: NodeState, id: NodeId): boolean =>
  id === state.id ? state.os.slotless : (state.heartbeats.view.nodes.get(id)?.slotless ?? false)

/**
 * Whether a node's last status report is outdated: the node still sends messages, but has stopped sending the
 * heartbeats that carry its status. This happens when a node learns that it was removed.
 */
function hasStaleFacts(state: NodeState, id: NodeId): boolean {
  const { replication, heartbeats, heard } = state
  const { leadership } = replication
  if (leadership === null) return false
  const lastAt = Math.max(heartbeats.heartbeatsAt.get(id) ?? 0, leadership.since)
  return (heard.get(id) ?? 0) - lastAt >= factsStaleAfterMs(state)
}

/**
 * Returns a node's state for `muster status`, such as `ready`. A connected node that sends no heartbeats is shown as
 * `blocked`, but only after a delay, because it may just have resumed from suspend.
 */
function stageIn(state: NodeState, id: NodeId): NodeStage {
  const told = state.heartbeats.facts.get(id)
  if (told === undefined) return 'discovering'
  if (!hasStaleFacts(state, id)) return told.stage
  const connectedMs = (state.heard.get(id) ?? 0) - (state.links.get(id) ?? 0)
  return connectedMs >= factsStaleAfterMs(state) ? 'blocked' : 'discovering'
}

export const isReporting = (state: NodeState, id: NodeId, now: Millis): boolean =>
  isAlive(state, id, now) && !hasStaleFacts(state, id)

/** Sends heartbeats immediately when a voter connects, so that a starting voter learns who the leader is. */
export function voterConnected({ state, now }: Step, id: NodeId): void {
  const { leadership } = state.replication
  if (leadership !== null && votersOf(state).includes(id)) leadership.heartbeatAt = now
}

/** Gives a peer time to reconnect before it counts as down. Call this while `state.links` still lists the peer. */
export function nodeDisconnected(step: Step, id: NodeId): void {
  const { state, now } = step
  if (isLeader(state) && hearsFrom(state, id, now)) state.heartbeats.backBy.set(id, after(step, RECONNECT_MS))
  else state.heartbeats.backBy.delete(id)
}

/**
 * The functions that build this node's status for the leader. `whole` returns the full status. `news` returns only the
 * fields whose changes must be sent at once, without waiting for the next heartbeat.
 */
export interface OwnFacts {
  readonly whole: (step: Step) => NodeFacts
  readonly news: (step: Step) => string
}

export function tickHeartbeats(step: Step, own: OwnFacts): void {
  const { state, now } = step
  if (certifiedOf(state) === null || state.blocked !== null) return
  const { leadership } = state.replication
  if (leadership !== null) {
    // The leader's heartbeat lists the live nodes. Delay it while received messages are unprocessed, or their senders
    // could be listed as unreachable. A new leader's first heartbeat is never delayed.
    const isNew = state.heartbeats.view.term !== state.replication.leaderTerm
    if (now < leadership.heartbeatAt || (step.isBehind && !isNew)) return
    leadership.heartbeatAt = after(step, LEADER_HEARTBEAT_MS)
    refreshView(step, own.whole(step))
    sendLeaderHeartbeats(step)
    return
  }
  const { leader } = state.replication
  const news = own.news(step)
  if (leader !== null && news !== state.heartbeats.sentNews) {
    state.heartbeats.sentNews = news
    state.heartbeats.nextAt = after(step, MEMBER_HEARTBEAT_MS)
    sendMemberHeartbeat(step, leader, own.whole(step))
  }
  if (now < state.heartbeats.nextAt) return
  state.heartbeats.nextAt = after(step, MEMBER_HEARTBEAT_MS)
  sendDueHeartbeat(step, own.whole(step))
}

function refreshView(step: Step, own: NodeFacts): void {
  const { state, now } = step
  const { heartbeats, replication } = state
  if (heartbeats.view.term !== replication.leaderTerm) {
    heartbeats.view = {
      term: replication.leaderTerm,
      version: 1,
      nodes: new Map(),
      datastore: null,
      datastoreVersion: 0,
      ahead: null,
      excused: heartbeats.view.excused,
      holder: null,
    }
    heartbeats.facts.clear()
    heartbeats.heartbeatsAt.clear()
    heartbeats.backBy.clear()
    heartbeats.indexes.clear()
    heartbeats.seen.clear()
  }
  heartbeats.facts.set(state.id, own)
  const { view } = heartbeats
  const version = view.version + 1
  let changed = false
  for (const { id } of planOf(state)?.members ?? []) {
    const alive = id === state.id || hearsFrom(state, id, now)
    const told = heartbeats.facts.get(id)
    const stage = stageIn(state, id)
    const os = osSummary(told?.os ?? null)
    const slotless = told?.slotless ?? false
    const known = view.nodes.get(id)
    const isSame = known?.alive === alive && known.stage === stage && known.slotless === slotless
    const { serving, unready } = told ?? {}
    const hasSameChecks =
      known?.unready === unready && JSON.stringify(known?.serving) === JSON.stringify(serving)
    const distributionVersion = told?.distribution?.version ?? undefined
    const hasSameVersion = known?.distributionVersion === distributionVersion
    if (isSame && isSameOs(known.os, os) && hasSameChecks && hasSameVersion) continue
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
    changed = true
  }
  const datastore = datastoreOf(state, now)
  if (JSON.stringify(datastore) !== JSON.stringify(view.datastore)) {
    view.datastore = datastore
    view.datastoreVersion = version
    changed = true
  }
  if (changed) view.version = version
}

/** The maximum length of a node's OS upgrade error in the status that the leader sends to all members. */
const PROBLEM_LENGTH_MAX = 160

function osSummary(told: OsReport | null): OsSeen | null {
  if (told === null) return null
  const { slot, version, digest, staged, fetched, open, localTime, trial, problem, levels } = told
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

function isSameOs(a: OsSeen | null, b: OsSeen | null): boolean {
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

function datastoreOf(state: NodeState, now: Millis): DatastoreView | null {
  const members = new Set(planOf(state)?.members.map(({ id }) => id))
  const heard = [...state.heartbeats.facts].filter(
    ([id]) => id === state.id || (members.has(id) && isReporting(state, id, now)),
  )
  const reports = sortedBy(heard, ([id]) => id)
    .map(([, facts]) => facts.datastore)
    .filter((report): report is DatastoreView => report !== null && report.damaged !== true)
  const weight = (report: DatastoreView): number => (report.healthy ? 1_000 : 0) + report.members.length
  return reports.reduce<DatastoreView | null>(
    (best, report) => (best === null || weight(report) > weight(best) ? report : best),
    null,
  )
}

function sendLeaderHeartbeats(step: Step): void {
  const { state } = step
  const certified = certifiedOf(state)
  if (certified === null) return
  const indexOfAll = certified.plan.settings.k3s?.manifests === undefined ? -1 : indexOfAllVoters(state)
  for (const id of votersOf(state)) {
    send(step, id, {
      kind: 'lead',
      era: generationTag(certified.plan.era),
      term: state.replication.leaderTerm,
      planIndex: certified.index,
      ...(indexOfAll >= 0 && { indexOfAll }),
      view: viewSince(state, state.heartbeats.seen.get(id) ?? 0),
    })
  }
}

/** Leader only: returns the highest plan index that all voters have reached, or -1 if one has not reported. */
export function indexOfAllVoters(state: NodeState): number {
  const own = certifiedOf(state)?.index ?? -1
  const others = votersOf(state).filter((id) => id !== state.id)
  return Math.min(own, ...others.map((id) => state.heartbeats.indexes.get(id) ?? -1))
}

function viewSince(state: NodeState, seen: number): LeaderView | null {
  const { view } = state.heartbeats
  const whole = seen === 0
  if (!whole && seen === view.version) return null
  const changed = [...view.nodes.values()].filter((node) => whole || node.version > seen)
  const nodes = sortedBy(changed, (node) => node.id).map(({ version: _, ...node }) => node)
  const { version, datastore, ahead, apps, excused, holder } = view
  return {
    version,
    whole,
    nodes,
    datastore,
    ...(ahead === null ? {} : { ahead }),
    ...(apps === undefined ? {} : { apps }),
    ...(excused === undefined ? {} : { excused }),
    ...(holder === null ? {} : { holder }),
  }
}

export function setRolloutWaitReason({ heartbeats: { view } }: NodeState, ahead: string | null): void {
  if (view.ahead === ahead) return
  view.ahead = ahead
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

export function setAddressHolder({ heartbeats: { view } }: NodeState, holder: NodeId | null): void {
  if (view.holder === holder) return
  view.holder = holder
  view.version += 1
}

/** Sends an agent's periodic heartbeat. If no leader is known, asks the servers round-robin who the leader is. */
function sendDueHeartbeat(step: Step, facts: NodeFacts): void {
  const { state } = step
  const certified = certifiedOf(state)
  const { leader, role } = state.replication
  if (certified === null) return
  // A node whose promotion is uncommitted counts as an agent, because the leader may have withdrawn that entry.
  const isAgent = role === 'idle' || !certified.plan.voters.includes(state.id)
  if (leader !== null) {
    if (isAgent && !isLeaderUpToDate(step, leader, facts)) sendMemberHeartbeat(step, leader, facts)
    return
  }
  if (!isAgent || facts.stage === 'joining') return
  state.heartbeats.askNext += 1
  const asked = connectedServer(state, state.heartbeats.askNext)
  if (asked !== undefined) sendMemberHeartbeat(step, asked, facts)
}

function isLeaderUpToDate({ state, now }: Step, leader: NodeId, facts: NodeFacts): boolean {
  const { told } = state.heartbeats
  if (
    now >= told.at + agentHeartbeatMs(state) - MEMBER_HEARTBEAT_MS / 2 ||
    told.planIndex !== certifiedOf(state)?.index
  ) {
    return false
  }
  return told.facts === textOf(state, leader, facts)
}

const textOf = ({ replication }: NodeState, to: NodeId, facts: NodeFacts): string =>
  `${to} ${replication.leaderTerm} ${asText(facts)}`

function sendMemberHeartbeat(step: Step, to: NodeId, facts: NodeFacts): void {
  const { state } = step
  const certified = certifiedOf(state)
  if (certified === null) return
  const { heartbeats, replication } = state
  const current = textOf(state, to, facts)
  const isSameLeader = heartbeats.view.term === replication.leaderTerm
  const isKnown = current === heartbeats.sentFacts && step.now < heartbeats.sentFactsAt + FACTS_REPEAT_MS
  send(step, to, {
    kind: 'beat',
    era: generationTag(certified.plan.era),
    term: replication.leaderTerm,
    planIndex: certified.index,
    seen: isSameLeader ? heartbeats.view.version : 0,
    facts: isKnown ? null : facts,
  })
  heartbeats.told = { facts: current, planIndex: certified.index, at: step.now }
  if (to === replication.leader) replication.askedLeader ??= step.now
  if (isKnown) return
  heartbeats.sentFacts = current
  heartbeats.sentFactsAt = step.now
}

const isOwnGeneration = ({ root }: NodeState, tag: string): boolean =>
  root !== null && generationTag(root.id) === tag

export function handleLeaderHeartbeat(
  step: Step,
  from: NodeId,
  message: MessageOf<'lead'>,
  facts: NodeFacts,
): void {
  if (!followLeader(step, from, message.term)) return
  const { planIndex, indexOfAll } = message
  step.state.heartbeats.lastLead = { term: message.term, planIndex, indexOfAll, at: step.now }
  applyView(step.state, message.term, message.view)
  sendMemberHeartbeat(step, from, facts)
}

export function handleMemberHeartbeat(step: Step, from: NodeId, message: MessageOf<'beat'>): void {
  const { state } = step
  const plan = planOf(state)
  if (!isOwnGeneration(state, message.era) || plan === null || memberOf(plan, from) === undefined) return
  if (!isLeader(state)) {
    answerHeartbeat(step, from, 0)
    return
  }
  voterAnswered(step, from)
  state.heartbeats.indexes.set(from, message.planIndex)
  state.heartbeats.heartbeatsAt.set(from, step.now)
  const isOurTerm = message.term === state.replication.leaderTerm
  state.heartbeats.seen.set(from, isOurTerm ? message.seen : 0)
  if (message.facts !== null) state.heartbeats.facts.set(from, message.facts)
  const certified = certifiedOf(state)
  if (certified !== null && message.planIndex < certified.index) {
    sharePlan(step, from, message.planIndex)
  }
  // Reply only to agents, because servers get the leader's periodic heartbeats anyway.
  if (!votersOf(state).includes(from)) answerHeartbeat(step, from, isOurTerm ? message.seen : 0)
}

function answerHeartbeat(step: Step, to: NodeId, seen: number): void {
  const { state } = step
  const certified = certifiedOf(state)
  if (certified === null) return
  send(step, to, {
    kind: 'beat.answer',
    era: generationTag(certified.plan.era),
    term: state.replication.leaderTerm,
    leader: state.replication.leader === state.id ? 'me' : state.replication.leader,
    planIndex: certified.index,
    view: isLeader(state) ? viewSince(state, seen) : null,
  })
}

export function handleHeartbeatAnswer(step: Step, from: NodeId, message: MessageOf<'beat.answer'>): void {
  const { state } = step
  const { leader, leaderTerm, role } = state.replication
  if (message.leader !== 'me') {
    // This node sent its heartbeat to a server that is not the leader. If the reply says who the leader is, contact
    // that node, but wait for its answer before accepting it as leader, because it may have failed.
    const mayHelp = isOwnGeneration(state, message.era) && leader === null && role === 'idle'
    if (mayHelp && message.leader !== null && message.term >= leaderTerm) askNamedLeader(step, message.leader)
    return
  }
  const hadFacts = leader === from && leaderTerm === message.term
  if (!followLeader(step, from, message.term)) return
  applyView(state, message.term, message.view)
  if (!hadFacts) state.heartbeats.nextAt = step.now
}

function askNamedLeader(step: Step, leader: NodeId): void {
  const certified = certifiedOf(step.state)
  if (certified === null || !certified.plan.voters.includes(leader) || leader === step.state.id) return
  send(step, leader, {
    kind: 'beat',
    era: generationTag(certified.plan.era),
    term: step.state.replication.leaderTerm,
    planIndex: certified.index,
    seen: 0,
    facts: null,
  })
}

function applyView(state: NodeState, fromTerm: Term, told: LeaderView | null): void {
  const { heartbeats } = state
  if (told === null) return
  // The leader sends the members' status once in full and then as diffs. Ignore diffs that precede the full copy.
  const isSameTerm = heartbeats.view.term === fromTerm
  if (!told.whole && !isSameTerm) return
  // Ignore an update that arrives out of order, because it would overwrite newer data that the leader will not resend.
  if (isSameTerm && told.version < heartbeats.view.version) return
  const nodes = told.whole ? new Map<NodeId, VersionedNodeView>() : heartbeats.view.nodes
  for (const node of told.nodes) nodes.set(node.id, { ...node, version: told.version })
  heartbeats.view = {
    term: fromTerm,
    version: told.version,
    nodes,
    datastore: told.datastore,
    datastoreVersion: 0,
    ahead: told.ahead ?? null,
    apps: told.apps,
    excused: told.excused,
    holder: told.holder ?? null,
  }
}

/** Returns the status that a node last reported to this leader, or undefined if it is missing or stale. */
export const factsOf = (state: NodeState, id: NodeId): NodeFacts | undefined =>
  hasStaleFacts(state, id) ? undefined : state.heartbeats.facts.get(id)

export function heartbeatDeadlines(state: NodeState): Deadline[] {
  if (certifiedOf(state) === null || state.blocked !== null || isLeader(state)) return []
  return [{ at: millis(state.heartbeats.nextAt), why: 'beat' }]
}
