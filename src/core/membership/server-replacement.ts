/**
 * Maintains the number of servers. The leader replaces failed servers, promotes agents and carries out removals. Both
 * the voters and the datastore must have a quorum before and after each step (rule 6 of docs/protocol.md).
 *
 * In the plan, `act` is the disruption lock, and `attempt` is its ID. A spare is an agent that may be promoted. A true
 * last argument of `quorumShortfallWithout` means that the server leaves permanently.
 */

import { compareText, type Millis, type NodeId, term } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import { type Deadline, deadlineAfter, log, type Step } from '../base/step.ts'
import {
  MEMBERSHIP_CHECK_INTERVAL_MS,
  REPLACE_BACKOFF_FACTOR,
  REPLACE_BACKOFF_MAX_MS,
  SECOND_PROMOTION_TIMEOUT_MS,
  STATUS_RESEND_INTERVAL_MS,
  UNSAFE_REMOVAL_TIMEOUT_MS,
} from '../base/timing.ts'
import { quorumShortfallWithoutVoter, reachableVoters, transferLeadership } from '../consensus/election.ts'
import { memberHeartbeatMs } from '../consensus/heartbeat-timing.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import { isProposed, propose } from '../consensus/replication.ts'
import { committedOf, isGenerationFull, isLeader, planOf } from '../consensus/voters.ts'
import { recordOf } from '../gossip/gossip.ts'
import type { PlanChange } from '../plan/change-schema.ts'
import { countsTowardsQuorum, inheritsName, pendingName, SERVERS_MAX } from '../plan/changes/membership.ts'
import type { Member } from '../plan/genesis.ts'
import { osRolloutStepOf } from '../plan/os.ts'
import {
  isDatastoreInternal,
  isLeaving,
  isServer,
  listQuorumMembers,
  nameOf,
  type Plan,
  type RemoveLock,
} from '../plan/plan.ts'
import { isMajorityOf, quorumShortfallWithout } from '../plan/quorum.ts'
import { serverRankingFor, sortByServerFitness, targetServerCount } from '../plan/server-choice.ts'
import type { NodeState } from '../state.ts'
import { downtimeMs, trackDowntime } from './downtime.ts'
import { sealServerSecret } from './secrets.ts'
import type { MembershipState, Removal } from './state.ts'

export const initialMembershipState = (now: Millis): MembershipState => ({
  term: term(0),
  checkAt: now,
  growingUntil: now,
  damagedSince: new Map(),
  droppedSince: new Map(),
  removal: null,
})

export function tickMembership(step: Step): void {
  const { state, now } = step
  const { membership } = state
  const committed = committedOf(state)
  if (!isLeader(state)) membership.removal = null
  if (committed === null) return

  if (state.replication.leader !== null && isServer(committed.plan, state.id)) {
    trackDowntime(step, committed.plan)
  }

  if (!isLeader(state) || now < membership.checkAt) return
  membership.checkAt = deadlineAfter(step, MEMBERSHIP_CHECK_INTERVAL_MS)
  if (membership.term !== state.replication.leaderTerm) {
    membership.term = state.replication.leaderTerm
    membership.damagedSince.clear()
    membership.droppedSince.clear()
    membership.removal = null
  }

  const { plan } = committed
  trackDamagedServers(step, plan)
  trackDroppedServers(step, plan)

  // A new Raft leader changes the membership only after its first commit, which proves that its plan is current.
  if (committed.term !== membership.term || isProposed(state, ({ kind }) => kind !== 'admit')) return
  if (handOverIfOutsideDatastore(step, plan)) return
  if (plan.act === null) {
    membership.removal = null
    if (state.shutdown === null) reconcileServers(step, plan)
  } else if (plan.act.kind === 'remove') {
    driveRemoval(step, plan, plan.act)
  }
}

/**
 * Transfers muster's leadership if this leader is not an etcd member, and etcd still lists a server that has left the
 * plan, after `muster recover` or an aborted join. The leader must be an etcd member to remove that server, and etcd
 * accepts no new member until then.
 */
function handOverIfOutsideDatastore(step: Step, plan: Plan): boolean {
  const { state, now } = step
  const { members } = plan.datastore
  if (plan.act?.kind === 'remove' || members.includes(state.id)) return false

  const hasDepartedEtcdMember = plan.departed.some(
    ({ server, name }) =>
      server && isListedInEtcd(state, name) && !plan.members.some((other) => other.name === name),
  )
  const successor = hasDepartedEtcdMember
    ? pickNextLeader(state, plan, now, (id) => members.includes(id))
    : null
  if (successor === null) return false

  transferLeadership(step, successor)
  return true
}

function trackDamagedServers({ state, now }: Step, plan: Plan): void {
  const { damagedSince } = state.membership
  const damagedIds = new Set(
    serversOf(plan).flatMap(({ id }) => (reportedStatusOf(state, id)?.datastore?.damaged ? [id] : [])),
  )
  for (const id of damagedSince.keys()) if (!damagedIds.has(id)) damagedSince.delete(id)
  for (const id of damagedIds) if (!damagedSince.has(id)) damagedSince.set(id, now)
}

/**
 * Tracks servers that etcd has removed but muster still lists as etcd members, which happens if an operator interrupts
 * a demotion with `muster lock break`. Unless muster's list is corrected, such a server never rejoins etcd.
 */
function trackDroppedServers({ state, now }: Step, plan: Plan): void {
  const { droppedSince } = state.membership
  const { datastore } = state.heartbeats.view
  const hasMemberList =
    isDatastoreInternal(plan) && datastore?.healthy === true && datastore.members.length > 0

  for (const { id, name } of plan.members) {
    const isConsistent = !hasMemberList || !plan.datastore.members.includes(id) || isListedInEtcd(state, name)
    if (
      isConsistent ||
      !isAlive(state, id, now) ||
      reportedStatusOf(state, id)?.datastore?.healthy === true
    ) {
      droppedSince.delete(id)
    } else if (!droppedSince.has(id)) {
      droppedSince.set(id, now)
    }
  }
}

function reconcileServers(step: Step, plan: Plan): void {
  const change = nextChange(step.state, plan, step.now)
  if (change === null || change.kind === 'wait') return

  if (change.kind !== 'promote') {
    if (change.kind === 'remove') log(step, 'warn', 'server.removing', { node: change.node, why: change.why })
    propose(step, change)
    return
  }

  const sealed = sealServerSecret(step, plan, change.spare)
  if (sealed === null) return
  step.state.membership.growingUntil = deadlineAfter(
    step,
    Math.max(SECOND_PROMOTION_TIMEOUT_MS, 2 * memberHeartbeatMs(step.state)),
  )
  propose(step, { kind: 'promote', sealed })
}

type NextChange =
  | Extract<PlanChange['what'], { kind: 'remove' | 'rename' | 'datastore-left' }>
  | { readonly kind: 'promote'; readonly spare: Member }
  | { readonly kind: 'wait' }

/** Chooses the most urgent change to the set of servers, or returns null if none is needed or possible. */
function nextChange(state: NodeState, plan: Plan, now: Millis): NextChange | null {
  const hasReachedChangeLimit = isGenerationFull(state)
  const revoked = plan.departed.find(
    ({ id, why: reason }) => reason === 'revoked' && countsTowardsQuorum(plan, id),
  )
  if (!hasReachedChangeLimit && revoked !== undefined) {
    const isSafe = removalObstacle(state, plan, revoked.id, now) === null
    return isSafe ? { kind: 'remove', node: revoked.id, why: 'revoked' } : null
  }

  const dropped = nextDropped(state, plan, now)
  if (dropped !== null) return dropped

  const successor = findNameSuccessor(state, plan)
  if (successor !== undefined) return { kind: 'rename', node: successor }
  if (hasReachedChangeLimit) return null

  const spares = eligibleSpares(state, plan, now)
  const spare = spares.find(({ id }) => isCaughtUp(state, id, now))
  if (
    spare !== undefined &&
    needsAnotherServer(plan, spares.length) &&
    promotionError(state, plan, now) === null
  ) {
    return { kind: 'promote', spare }
  }

  // If promoting an agent has just made the number of servers even, wait briefly so that a second promotion can make it
  // odd again.
  if (serversOf(plan).length % 2 === 0 && now < state.membership.growingUntil) return { kind: 'wait' }
  if (spares.length === 0 && !hasTooManyServers(plan)) return null

  const deadCandidates = deadServers(state, plan, now).map(({ id }) => ({
    id,
    obstacle: removalObstacle(state, plan, id, now),
  }))
  const removable = deadCandidates.find(({ obstacle }) => obstacle === null)
  if (removable !== undefined) return { kind: 'remove', node: removable.id, why: 'dead' }
  // A dead server cannot be removed while etcd has a learner (a joining member). Wait until the learner is gone, and
  // start no other join, because its learner would block the removal again.
  return deadCandidates.some(({ obstacle }) => obstacle?.isLearnerPending) ? { kind: 'wait' } : null
}

/**
 * Corrects the plan if it lists a server as an etcd member although etcd has removed that server. Returns `wait` until
 * the mismatch has lasted long enough to rule out an outdated report from etcd.
 */
function nextDropped(state: NodeState, plan: Plan, now: Millis): NextChange | null {
  const [firstEntry] = state.membership.droppedSince
  if (firstEntry === undefined) return null
  const [node, since] = firstEntry
  if (now - since < 2 * STATUS_RESEND_INTERVAL_MS || !plan.datastore.members.includes(node)) {
    return { kind: 'wait' }
  }
  return { kind: 'datastore-left', node, attempt: plan.acts }
}

/** Finds an agent to rename to a removed node's name: its designated replacement, or the same machine after a reset. */
function findNameSuccessor(state: NodeState, plan: Plan): NodeId | undefined {
  for (const departed of plan.departed) {
    const successor = plan.members.find((member) => inheritsName(plan, member, departed))
    if (successor?.role !== 'agent') continue
    const isFree = !plan.members.some((member) => member.name === departed.name)
    if (isFree && isNameFree(state, plan, departed)) return successor.id
  }
  return undefined
}

/** Describes the next membership change as a phrase that completes "waits for …". Null if there is none. */
export function describeNextServerChange({ state, now }: Step, plan: Plan): string | null {
  const change = nextChange(state, plan, now)
  switch (change?.kind) {
    case undefined:
      return null
    case 'remove':
      return `${nameOf(plan, change.node)} to be removed`
    case 'promote':
      return `${change.spare.name} to become a server`
    case 'rename':
      return `${nameOf(plan, change.node)} to get its old name back`
    case 'datastore-left':
      return `${nameOf(plan, change.node)} to join the datastore again`
    case 'wait':
      return 'the servers to be complete again'
  }
}

// --- failed servers and their replacements ---------------------------------------------------------------

const serversOf = (plan: Plan): Member[] => plan.members.filter(({ role }) => role === 'server')

const desiredServerCount = (plan: Plan): number =>
  targetServerCount(plan.settings.servers, plan.members.length)

const hasTooManyServers = (plan: Plan): boolean => serversOf(plan).length > desiredServerCount(plan)

/** Whether to promote an agent to server. An odd number of servers grows only if two agents can be promoted. */
function needsAnotherServer(plan: Plan, spareCount: number): boolean {
  const count = serversOf(plan).length
  return count < desiredServerCount(plan) && spareCount >= (count % 2 === 1 ? 2 : 1)
}

/**
 * Returns `replace_after`, multiplied by {@link REPLACE_BACKOFF_FACTOR} for each time that replaced servers came back.
 * Otherwise a site that powers servers off at night would replace them, and copy the datastore, every night.
 */
export function replaceDelayMs({ settings: { replaceAfterMs }, history }: Plan): number {
  const isReturn = (entry: Plan['history'][number] | undefined): boolean => entry?.cause === 'readmitted'
  // Consecutive readmissions count once.
  const returnCount = history.filter((entry, i) => isReturn(entry) && !isReturn(history[i - 1])).length

  return Math.max(
    replaceAfterMs,
    Math.min(replaceAfterMs * REPLACE_BACKOFF_FACTOR ** returnCount, REPLACE_BACKOFF_MAX_MS),
  )
}

/** Returns the servers to replace: unreachable or with a corrupt datastore for too long, and not healthy in etcd. */
export function deadServers(state: NodeState, plan: Plan, now: Millis): Member[] {
  const replaceAfterMs = replaceDelayMs(plan)
  // A new leader waits for fresh status reports before it declares a server dead, because its own data may be outdated.
  const leadershipMs = now - (state.replication.leadership?.since ?? now)
  if (replaceAfterMs === 0 || leadershipMs < STATUS_RESEND_INTERVAL_MS) return []

  const healthyNames = new Set(
    state.heartbeats.view.datastore?.members.filter((member) => member.healthy).map(({ name }) => name),
  )

  return serversOf(plan).filter(({ id, name }) => {
    const isHealthyInEtcd = plan.datastore.members.includes(id) && healthyNames.has(name)
    const damagedMs = now - (state.membership.damagedSince.get(id) ?? now)
    return Math.max(downtimeMs(state, id, now) ?? 0, damagedMs) >= replaceAfterMs && !isHealthyInEtcd
  })
}

/** Whether muster may promote this member by itself, as soon as the member is ready. */
export const isSpare = (state: NodeState, plan: Plan, member: Member, now: Millis): boolean =>
  (member.mayServe || plan.settings.promote === 'any') && couldBeSpare(state, plan, member, now)

/** Whether only an operator's approval may be missing for this member to be a spare. */
export const couldBeSpare = (state: NodeState, plan: Plan, { id, role }: Member, now: Millis): boolean =>
  role === 'agent' &&
  isAlive(state, id, now) &&
  recordOf(state, id)?.claim.serverPreference !== 'never' &&
  // A server cannot be renamed.
  pendingName(plan, id) === null

/** Returns the spares that can be promoted to servers now, with the most suitable first. */
export function eligibleSpares(state: NodeState, plan: Plan, now: Millis): Member[] {
  const agents = plan.members.filter(
    (member) =>
      isSpare(state, plan, member, now) &&
      // Skip an agent whose OS is being upgraded, because it is about to reboot.
      osRolloutStepOf(plan, member.id) === null &&
      isReady(state, member.id, now),
  )

  return sortByServerFitness(
    agents.flatMap((member) => {
      const claim = recordOf(state, member.id)?.claim
      return claim === undefined ? [] : [{ node: member.id, claim, member }]
    }),
    serverRankingFor(plan.settings),
  )
    .map(({ member }) => member)
    .sort((a, b) => Number(b.mayServe) - Number(a.mayServe))
}

/** Whether an agent is ready and has the newest cluster state, which it needs before promotion, like a Raft learner. */
export function isCaughtUp(state: NodeState, id: NodeId, now: Millis): boolean {
  return isReady(state, id, now) && state.heartbeats.planIndexes.get(id) === committedOf(state)?.index
}

const isReady = (state: NodeState, id: NodeId, now: Millis): boolean =>
  isAlive(state, id, now) && reportedStatusOf(state, id)?.stage === 'ready'

// --- quorum checks ---------------------------------------------------------------------------------------

/**
 * Returns why no agent can be promoted to server now, or null. The cluster must keep its quorum even if the new server
 * fails immediately. A single-server cluster cannot meet that condition, so it instead commits the promotion only after
 * the new server has signed it.
 */
export function promotionError(state: NodeState, plan: Plan, now: Millis): string | null {
  const { length: voterCount } = plan.voters
  if (voterCount >= SERVERS_MAX) return `there are ${SERVERS_MAX} servers already`

  const liveCount = reachableVoters(state, plan, now).length
  if (voterCount > 1 && !isMajorityOf(liveCount, voterCount + 1)) {
    return `only ${liveCount} of ${voterCount} servers answer`
  }
  const isFormed = plan.settings.distribution === 'none' || plan.datastore.clusterId !== null
  return isFormed ? null : 'there is no datastore yet'
}

interface RemovalObstacle {
  readonly message: string
  /** etcd has a learner, which will soon be a voter or gone. */
  readonly isLearnerPending?: true
  /** The missing members report that they are healthy again. The other servers notice that only at their next poll. */
  readonly isRecovering?: boolean
}

/** Returns why the server cannot be removed safely (rule 6 of docs/protocol.md), or null if it can. */
export function removalObstacle(
  state: NodeState,
  plan: Plan,
  id: NodeId,
  now: Millis,
): RemovalObstacle | null {
  if (plan.voters.every((voter) => voter === id)) return { message: 'it is the only server' }

  // Only the leader has acknowledgements to count. Other nodes call this to predict the leader's answer.
  const raftShortfall = isLeader(state) ? quorumShortfallWithoutVoter(state, plan, id, now) : null
  // Also check that enough servers are still sending heartbeats, which reveals a failure seconds earlier than Raft.
  const heartbeatVoters = listQuorumMembers(plan, plan.voters, (voter) => isAlive(state, voter, now))
  const shortfall =
    raftShortfall ??
    quorumShortfallWithout(nameOf(plan, id), { voters: heartbeatVoters, datastore: null }, true)
  if (shortfall !== null) {
    return { message: `without it only ${shortfall.healthyCount} of ${shortfall.totalCount} servers answer` }
  }

  const { datastore } = state.heartbeats.view
  // etcd may have made the server a voter before its join was aborted, and then need it to regain the quorum.
  if (plan.datastore.aborted.includes(id) && datastore?.healthy !== true) {
    return { message: 'the datastore is not healthy, and may need this server to finish joining' }
  }

  if (!plan.datastore.members.includes(id)) return null
  if (datastore === null || !datastore.healthy) return { message: 'the datastore is not healthy' }

  const name = nameOf(plan, id)
  if (datastore.members.some((member) => member.name !== name && !member.voter)) {
    return { message: 'another server is still joining the datastore', isLearnerPending: true }
  }

  const members = datastore.members.map((member) => ({ name: member.name, isHealthy: member.healthy }))
  const datastoreShortfall = quorumShortfallWithout(name, { voters: null, datastore: members }, true)
  if (datastoreShortfall === null) return null

  const reportsHealthy = (server: NodeId): boolean =>
    isAlive(state, server, now) && reportedStatusOf(state, server)?.datastore?.healthy === true

  const selfReportedMembers = listQuorumMembers(plan, plan.datastore.members, reportsHealthy)
  return {
    message: `without it only ${datastoreShortfall.healthyCount} of ${datastoreShortfall.totalCount} ${datastoreShortfall.group} are healthy`,
    isRecovering:
      quorumShortfallWithout(name, { voters: null, datastore: selfReportedMembers }, true) === null,
  }
}

// --- removing a server -----------------------------------------------------------------------------------

const isListedInEtcd = (state: NodeState, name: string): boolean =>
  state.heartbeats.view.datastore?.members.some((member) => member.name === name) ?? false

/** Whether a former member's name is no longer in use in the plan's quorums, in etcd or in Kubernetes. */
export const isNameFree = (
  state: NodeState,
  plan: Plan,
  { id, name }: Pick<Member, 'id' | 'name'>,
): boolean =>
  !countsTowardsQuorum(plan, id) && !isListedInEtcd(state, name) && !isInKubernetes(state, plan, name)

/** Whether a Node with this name may still exist. k3s reserves the name until the Node and its password are gone. */
function isInKubernetes({ distribution }: NodeState, plan: Plan, name: string): boolean {
  if (!isKubernetes(plan.settings.distribution) || plan.datastore.clusterId === null) return false
  return !distribution.ready || distribution.nodes.some((node) => node.name === name)
}

/** Advances a server's removal. The server first leaves the datastore, and then loses its vote. */
function driveRemoval(step: Step, plan: Plan, lock: RemoveLock): void {
  const { state, now } = step
  const isDatastoreMember = (id: NodeId): boolean => plan.datastore.members.includes(id)
  // Hand over leadership if this leader cannot do the removal: it is being removed itself, or is not an etcd member.
  const successor = pickNextLeader(
    state,
    plan,
    now,
    isDatastoreMember(lock.node) ? isDatastoreMember : () => true,
  )
  if (
    lock.node === state.id ||
    (isDatastoreMember(lock.node) && !isDatastoreMember(state.id) && successor !== null)
  ) {
    transferLeadership(step, successor)
    return
  }

  const removal = trackRemoval(step, plan, lock)
  if (shouldCancel(state, plan, lock, removal, now)) {
    log(step, 'warn', 'server.stays', { node: lock.node, attempt: lock.attempt })
    propose(step, { kind: 'stay', node: lock.node, attempt: lock.attempt })
    return
  }

  if (!isDatastoreMember(lock.node)) {
    if (removal.unsafeSince === null) propose(step, { kind: 'left', node: lock.node, attempt: lock.attempt })
    return
  }

  if (handOverStalledRemoval(step, plan, lock, removal)) return
  // Confirm that etcd has removed the server. Its absence from etcd's member list proves that only if an earlier list
  // included it, or if the list has had time to refresh. An old list may predate the server's join.
  const isListCurrent = removal.wasListed || now - removal.since >= 2 * STATUS_RESEND_INTERVAL_MS
  const isGone =
    state.heartbeats.view.datastore?.healthy === true && !isListedInEtcd(state, nameOf(plan, lock.node))
  if (isListCurrent && isGone) {
    propose(step, { kind: 'datastore-left', node: lock.node, attempt: lock.attempt })
  }
}

/**
 * Transfers leadership if a safe removal has stalled because the leader's own etcd member is down. Only the leader
 * removes members, and it needs its own member to do so. That member cannot rejoin or be replaced until the removal
 * ends.
 */
function handOverStalledRemoval(step: Step, plan: Plan, lock: RemoveLock, removal: Removal): boolean {
  const { state, now } = step
  const isOverdue = removal.unsafeSince === null && now - removal.since >= 2 * STATUS_RESEND_INTERVAL_MS
  if (!isOverdue || !isListedInEtcd(state, nameOf(plan, lock.node)) || isServing(state, plan, state.id)) {
    return false
  }

  const canRemove = (id: NodeId): boolean => plan.datastore.members.includes(id) && isServing(state, plan, id)
  const successor = pickNextLeader(state, plan, now, canRemove)
  if (successor !== null) transferLeadership(step, successor)
  return successor !== null
}

/**
 * Updates the leader's record of a removal: whether etcd has listed the server, and since when removing it is unsafe.
 */
function trackRemoval({ state, now }: Step, plan: Plan, { node, attempt: lockId }: RemoveLock): Removal {
  const { membership } = state
  const tracked = membership.removal?.lockId === lockId ? membership.removal : null
  const removal = tracked ?? { lockId, since: now, wasListed: false, unsafeSince: null }
  membership.removal = removal

  if (isListedInEtcd(state, nameOf(plan, node))) removal.wasListed = true
  const obstacle = removalObstacle(state, plan, node, now)
  if (obstacle === null || obstacle.isLearnerPending) removal.unsafeSince = null
  else removal.unsafeSince ??= now
  return removal
}

/**
 * Whether to cancel the removal of a healthy server, because another server has failed and the quorum now needs it
 * (rule 6 of docs/protocol.md). A removal that stayed pending would block the replacement of the failed server.
 */
function shouldCancel(
  state: NodeState,
  plan: Plan,
  lock: RemoveLock,
  removal: Removal,
  now: Millis,
): boolean {
  const { unsafeSince } = removal
  if (lock.why === 'revoked' || unsafeSince === null || now - unsafeSince < UNSAFE_REMOVAL_TIMEOUT_MS) {
    return false
  }
  if (!isAlive(state, lock.node, now)) return false
  return !plan.datastore.members.includes(lock.node) || isServing(state, plan, lock.node)
}

/** Whether the server is a healthy etcd voter, according to both its own report and the leader's view. */
function isServing(state: NodeState, plan: Plan, id: NodeId): boolean {
  const name = nameOf(plan, id)
  const etcdMember = state.heartbeats.view.datastore?.members.find((member) => member.name === name)
  return (
    reportedStatusOf(state, id)?.datastore?.healthy === true &&
    etcdMember?.voter === true &&
    etcdMember.healthy
  )
}

/**
 * Returns the number of the disruption lock under which a server is being removed. Returns null if no server is being
 * removed, or if removing it now would break a quorum.
 */
export const safeRemovalLockId = ({ membership: { removal } }: NodeState): number | null =>
  removal?.unsafeSince === null ? removal.lockId : null

/** Picks a reachable server to take over leadership, preferably one that has the newest plan. */
export function pickNextLeader(
  state: NodeState,
  plan: Plan,
  now: Millis,
  isSuitable: (id: NodeId) => boolean,
): NodeId | null {
  const index = committedOf(state)?.index
  const candidates = reachableVoters(state, plan, now).filter(
    (id) => id !== state.id && isServer(plan, id) && !isLeaving(plan, id) && isSuitable(id),
  )
  const upToDate = candidates.filter((id) => state.heartbeats.planIndexes.get(id) === index)
  return [...(upToDate.length > 0 ? upToDate : candidates)].sort(compareText)[0] ?? null
}

export function membershipDeadlines(state: NodeState): Deadline[] {
  if (!isLeader(state) || planOf(state) === null) return []
  return [{ at: state.membership.checkAt, why: 'looking after the servers' }]
}
