/**
 * Admits new and returning machines to an existing cluster. The leader adds them as agents (rule 9 of
 * docs/protocol.md).
 */

import type { Millis, NodeId } from '../base/ids.ts'
import { verifyRecord } from '../base/record.ts'
import {
  type Deadline,
  deadlineAfter,
  jitter,
  log,
  logRejectedMessage,
  type Step,
  send,
} from '../base/step.ts'
import {
  GOSSIP_SAMPLING_MIN_NODES,
  JOIN_RETRY_INTERVAL_MS,
  LARGE_CLUSTER_MIN_MEMBERS,
  LEADERLESS_GRACE_MS,
  REJOIN_RETRY_INTERVAL_MS,
} from '../base/timing.ts'
import { sharePlan } from '../consensus/plan-sync.ts'
import { isProposed, isQueueFull, propose } from '../consensus/replication.ts'
import { committedOf, connectedServer, isLeader, isMember, planOf } from '../consensus/voters.ts'
import { gossipSlowdownFactor, recordOf } from '../gossip/gossip.ts'
import { mayRejoin } from '../plan/changes/admission.ts'
import { departedOf, memberOf, nameOf, type Plan } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { notifyRemoved } from './departure.ts'
import { isNameFree } from './server-replacement.ts'
import type { AdmissionState } from './state.ts'

export const initialAdmissionState = (now: Millis): AdmissionState => ({
  nextRequestAt: now,
  serverCursor: 0,
  answer: null,
  leaderKnownAt: now,
  lookupAt: now,
  nextRemovalNotificationAt: new Map(),
  isRejoining: false,
})

/**
 * The base interval of DHT lookups. Each costs peers a few hundred milliseconds, so the interval grows with the
 * cluster's size.
 */
const LOOKUP_INTERVAL_MS = 5_000
/** How many times longer a node in a crowd waits between its attempts to reach a leader. */
const CROWD_SLOWDOWN = 5

export function tickAdmission(step: Step): void {
  const { state, now } = step
  const committed = committedOf(state)
  if (committed === null || !mayRequestJoin(state)) return

  lookForServers(step)
  if (isMember(state) || now < state.admission.nextRequestAt) return
  const localRecord = state.gossip.records.get(state.id)
  if (localRecord === undefined) return

  state.admission.nextRequestAt = deadlineAfter(step, joinIntervalMs(step, committed.plan))
  const { leader } = state.replication
  const nextServer = connectedServer(state, state.admission.serverCursor)
  state.admission.serverCursor += 1
  const server = leader !== null && state.links.has(leader) ? leader : nextServer
  if (server === undefined) return
  send(step, server, { kind: 'join', era: committed.plan.era, record: localRecord.signed })
}

/**
 * Whether this node may send a join request. Normally any blocking problem prevents that. The exception is a server
 * that was removed for being unreachable, unless another machine is using its key.
 */
const mayRequestJoin = ({ blocked, admission, clones }: NodeState): boolean =>
  blocked === null || (admission.isRejoining && clones.provenAt === null)

/**
 * Whether this node waits for admission together with many others, as when a hundred machines start at once. Their
 * handshakes and requests could keep the servers too busy to elect a leader.
 */
const isInCrowd = (state: NodeState, plan: Plan): boolean =>
  !isMember(state) && state.gossip.records.size - plan.members.length >= LARGE_CLUSTER_MIN_MEMBERS

function joinIntervalMs({ state, now }: Step, plan: Plan): number {
  if (state.admission.isRejoining) return REJOIN_RETRY_INTERVAL_MS
  const isLeaderless = now - state.admission.leaderKnownAt >= LEADERLESS_GRACE_MS
  return (isLeaderless && isInCrowd(state, plan) ? CROWD_SLOWDOWN : 1) * JOIN_RETRY_INTERVAL_MS
}

/** Dials the servers and starts a DHT lookup if this node is connected to none of them. */
function lookForServers(step: Step): void {
  const { state, now } = step
  const committed = committedOf(state)
  if (committed === null || now < state.admission.lookupAt) return

  const voters = committed.plan.voters.filter((id) => id !== state.id)
  if (voters.length === 0 || voters.some((id) => state.links.has(id))) return

  const isCrowded = isInCrowd(state, committed.plan)
  const slowdown = isCrowded ? CROWD_SLOWDOWN : gossipSlowdownFactor(state, GOSSIP_SAMPLING_MIN_NODES)
  state.admission.lookupAt = deadlineAfter(step, slowdown * LOOKUP_INTERVAL_MS)

  // One server is enough, because its answer to a join request names the leader.
  const chosenVoters = isCrowded ? voters.splice(jitter(state, voters.length), 1) : voters
  for (const peer of chosenVoters) dialByRecord(step, peer)
  step.effects.push({ kind: 'lookup', era: committed.plan.era })
}

export function handleJoin(step: Step, from: NodeId, message: MessageOf<'join'>): void {
  const { state } = step
  const plan = planOf(state)
  const { record } = message.record
  if (plan === null || message.era !== plan.era) return
  if (record.id !== from || !verifyRecord(step.crypto, message.record)) {
    logRejectedMessage(step, from, 'join', 'the record is not its own')
    return
  }

  const sendAnswer = (joinState: MessageOf<'join.answer'>['state']): void =>
    send(step, from, {
      kind: 'join.answer',
      era: plan.era,
      leader: state.replication.leader,
      state: joinState,
    })

  if (memberOf(plan, from) !== undefined) {
    const committed = committedOf(state)
    if (committed !== null) sharePlan(step, from, committed.index - 1)
    return
  }

  if (!isLeader(state)) {
    sendAnswer('elsewhere')
    return
  }

  const isReturning = departedOf(plan, from) !== undefined
  if (isReturning && !mayReturn(state, plan, from)) {
    notifyRemoved(step, from)
  } else if (plan.settings.admission === 'approve' && !isReturning) {
    sendAnswer('pending')
  } else if (plan.members.length >= plan.settings.maxNodes) {
    sendAnswer('full')
  } else {
    const isAlreadyProposed = isProposed(
      state,
      (change) => change.kind === 'admit' && change.record.record.id === from,
    )
    if (!isAlreadyProposed && !isQueueFull(state)) {
      log(step, 'info', 'node.joining', { id: from, name: record.claim.name })
      propose(step, { kind: 'admit', record: message.record })
    }
    sendAnswer('queued')
  }
}

/**
 * Whether a server that was removed as dead may rejoin. Its name must still be free, and it must have been removed
 * after the last `muster recover`.
 */
const mayReturn = (state: NodeState, plan: Plan, id: NodeId): boolean =>
  mayRejoin(plan, id) &&
  isNameFree(state, plan, { id, name: nameOf(plan, id) }) &&
  state.root !== null &&
  departedOf(state.root.first.plan, id) === undefined

export function handleJoinAnswer(step: Step, from: NodeId, message: MessageOf<'join.answer'>): void {
  const { state } = step
  const plan = planOf(state)
  if (plan === null || message.era !== plan.era || !plan.voters.includes(from)) return

  state.admission.answer = message.state
  const { leader } = message
  if (message.state !== 'elsewhere' || leader !== null) state.admission.leaderKnownAt = step.now
  if (
    message.state !== 'elsewhere' ||
    leader === null ||
    leader === state.id ||
    !plan.voters.includes(leader)
  ) {
    return
  }

  const localRecord = state.gossip.records.get(state.id)
  const isNewNode: boolean = !isMember(state)
  if (localRecord !== undefined && isNewNode && state.links.has(leader)) {
    send(step, leader, { kind: 'join', era: message.era, record: localRecord.signed })
  } else if (isNewNode) {
    dialByRecord(step, leader)
  }
}

function dialByRecord(step: Step, peer: NodeId): void {
  const addresses = recordOf(step.state, peer)?.addresses ?? []
  if (addresses.length > 0) step.effects.push({ kind: 'dial', peer, addresses })
}

export function admissionDeadlines(state: NodeState): Deadline[] {
  if (committedOf(state) === null || !mayRequestJoin(state)) return []

  const lookupDeadline = { at: state.admission.lookupAt, why: 'looking for servers' }
  const joinDeadlines = isMember(state) ? [] : [{ at: state.admission.nextRequestAt, why: 'asking to join' }]

  const plan = planOf(state)
  const hasNoServerLink = plan?.voters.every((id) => id === state.id || !state.links.has(id)) ?? false
  const hasOtherServers = plan?.voters.some((id) => id !== state.id) ?? false
  return hasNoServerLink && hasOtherServers ? [lookupDeadline, ...joinDeadlines] : joinDeadlines
}
