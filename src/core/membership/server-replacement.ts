/**
 * Maintains the number of servers. The leader replaces failed servers, promotes agents and carries out removals. Both
 * the voters and the datastore must have a quorum before and after each step (rule 6 of docs/protocol.md).
 */

import { compareText, type Millis, type NodeId, term } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import { after, type Deadline, log, type Step } from '../base/step.ts'
import {
  FACTS_REPEAT_MS,
  MEMBERSHIP_MS,
  NEXT_PROMOTION_MS,
  REMOVAL_UNSAFE_MS,
  REPLACE_BACKOFF_FACTOR,
  REPLACE_BACKOFF_MAX_MS,
} from '../base/timing.ts'
import { lackOfVoters, livingVoters, transferLeadership } from '../consensus/election.ts'
import { memberHeartbeatMs } from '../consensus/heartbeat-timing.ts'
import { factsOf, isAlive } from '../consensus/heartbeats.ts'
import { isProposed, propose } from '../consensus/replication.ts'
import { certifiedOf, isGenerationFull, isLeader, planOf } from '../consensus/voters.ts'
import { recordOf } from '../gossip/gossip.ts'
import type { Cause } from '../plan/causes.ts'
import { inheritsName, isCounted, pendingName, SERVERS_MAX } from '../plan/changes/membership.ts'
import type { Member } from '../plan/genesis.ts'
import { osRolloutStepOf } from '../plan/os.ts'
import {
  isDatastoreInternal,
  isLeaving,
  isServer,
  nameOf,
  type Plan,
  quorumMembersOf,
  type RemoveLock,
} from '../plan/plan.ts'
import { isMajorityOf, quorumLackWithout } from '../plan/quorum.ts'
import { byFitness, rankingFor, serverTarget } from '../plan/server-choice.ts'
import type { NodeState } from '../state.ts'
import { downtimeMs, trackDowntime } from './downtime.ts'
import { sealServerSecret } from './secrets.ts'
import type { MembershipState, Removal } from './state.ts'

export const startMembership = (now: Millis): MembershipState => ({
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
  const certified = certifiedOf(state)
  if (!isLeader(state)) membership.removal = null
  if (certified === null) return
  if (state.replication.leader !== null && isServer(certified.plan, state.id)) {
    trackDowntime(step, certified.plan)
  }
  if (!isLeader(state) || now < membership.checkAt) return
  membership.checkAt = after(step, MEMBERSHIP_MS)
  if (membership.term !== state.replication.leaderTerm) {
    membership.term = state.replication.leaderTerm
    membership.damagedSince.clear()
    membership.droppedSince.clear()
    membership.removal = null
  }
  const { plan } = certified
  watchDamaged(step, plan)
  watchDropped(step, plan)
  // A new Raft leader changes the membership only after its first commit, which proves that its plan is current.
  if (certified.term !== membership.term || isProposed(state, ({ kind }) => kind !== 'admit')) return
  if (handsOver(step, plan)) return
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
function handsOver(step: Step, plan: Plan): boolean {
  const { state, now } = step
  const { members } = plan.datastore
  if (plan.act?.kind === 'remove' || members.includes(state.id)) return false
  const isLeft = plan.departed.some(
    ({ server, name }) =>
      server && isListed(state, name) && !plan.members.some((other) => other.name === name),
  )
  const successor = isLeft ? successorOf(state, plan, now, (id) => members.includes(id)) : null
  if (successor === null) return false
  transferLeadership(step, successor)
  return true
}

function watchDamaged({ state, now }: Step, plan: Plan): void {
  const { damagedSince } = state.membership
  const damaged = new Set(
    servers(plan).flatMap(({ id }) => (factsOf(state, id)?.datastore?.damaged ? [id] : [])),
  )
  for (const id of damagedSince.keys()) if (!damaged.has(id)) damagedSince.delete(id)
  for (const id of damaged) if (!damagedSince.has(id)) damagedSince.set(id, now)
}

/**
 * Tracks servers that etcd has removed but muster still lists as etcd members, which happens if an operator interrupts
 * a demotion with `muster lock break`. Unless muster's list is corrected, such a server never rejoins etcd.
 */
function watchDropped({ state, now }: Step, plan: Plan): void {
  const { droppedSince } = state.membership
  const { datastore } = state.heartbeats.view
  const isKnown = isDatastoreInternal(plan) && datastore?.healthy === true && datastore.members.length > 0
  for (const { id, name } of plan.members) {
    const isIn = !isKnown || !plan.datastore.members.includes(id) || isListed(state, name)
    if (isIn || !isAlive(state, id, now) || factsOf(state, id)?.datastore?.healthy === true) {
      droppedSince.delete(id)
    } else if (!droppedSince.has(id)) {
      droppedSince.set(id, now)
    }
  }
}

function reconcileServers(step: Step, plan: Plan): void {
  const next = nextChange(step.state, plan, step.now)
  if (next === null || next.kind === 'wait') return
  if (next.kind !== 'promote') {
    if (next.kind === 'remove') log(step, 'warn', 'server.removing', { node: next.node, why: next.why })
    propose(step, next)
    return
  }
  const sealed = sealServerSecret(step, plan, next.spare)
  if (sealed === null) return
  step.state.membership.growingUntil = after(
    step,
    Math.max(NEXT_PROMOTION_MS, 2 * memberHeartbeatMs(step.state)),
  )
  propose(step, { kind: 'promote', sealed })
}

type NextChange =
  | Extract<Cause['what'], { kind: 'remove' | 'rename' | 'datastore-left' }>
  | { readonly kind: 'promote'; readonly spare: Member }
  | { readonly kind: 'wait' }

function nextChange(state: NodeState, plan: Plan, now: Millis): NextChange | null {
  const isOver = isGenerationFull(state)
  const revoked = plan.departed.find(({ id, why }) => why === 'revoked' && isCounted(plan, id))
  if (!isOver && revoked !== undefined) {
    const isSafe = removalObstacle(state, plan, revoked.id, now) === null
    return isSafe ? { kind: 'remove', node: revoked.id, why: 'revoked' } : null
  }
  const dropped = nextDropped(state, plan, now)
  if (dropped !== null) return dropped
  const heir = nameSuccessorOf(state, plan)
  if (heir !== undefined) return { kind: 'rename', node: heir }
  if (isOver) return null
  const spares = eligibleSpares(state, plan, now)
  const spare = spares.find(({ id }) => isCaughtUp(state, id, now))
  if (spare !== undefined && wantsAnother(plan, spares.length) && promotionError(state, plan, now) === null) {
    return { kind: 'promote', spare }
  }
  // If promoting an agent has just made the number of servers even, wait briefly so that a second promotion can make it
  // odd again.
  if (servers(plan).length % 2 === 0 && now < state.membership.growingUntil) return { kind: 'wait' }
  if (spares.length === 0 && !isMoreThanWanted(plan)) return null
  const dead = deadServers(state, plan, now).map(({ id }) => ({
    id,
    obstacle: removalObstacle(state, plan, id, now),
  }))
  const first = dead.find(({ obstacle }) => obstacle === null)
  if (first !== undefined) return { kind: 'remove', node: first.id, why: 'dead' }
  // A dead server cannot be removed while etcd has a learner (a joining member). Wait until the learner is gone, and
  // start no other join, because its learner would block the removal again.
  return dead.some(({ obstacle }) => obstacle?.isLearnerPending) ? { kind: 'wait' } : null
}

/**
 * Corrects the plan if it lists a server as an etcd member although etcd has removed that server. Returns `wait` until
 * the mismatch has lasted long enough to rule out an outdated report from etcd.
 */
function nextDropped(state: NodeState, plan: Plan, now: Millis): NextChange | null {
  const [first] = state.membership.droppedSince
  if (first === undefined) return null
  const [node, since] = first
  if (now - since < 2 * FACTS_REPEAT_MS || !plan.datastore.members.includes(node)) return { kind: 'wait' }
  return { kind: 'datastore-left', node, attempt: plan.acts }
}

/** Finds an agent to rename to a removed node's name: its designated replacement, or the same machine after a reset. */
function nameSuccessorOf(state: NodeState, plan: Plan): NodeId | undefined {
  for (const left of plan.departed) {
    const heir = plan.members.find((member) => inheritsName(plan, member, left))
    if (heir?.role !== 'agent') continue
    const isFree = !plan.members.some((member) => member.name === left.name)
    if (isFree && isNameFree(state, plan, left)) return heir.id
  }
  return undefined
}

/** Describes the next membership change as a phrase that completes "waits for …". Null if there is none. */
export function serversChange({ state, now }: Step, plan: Plan): string | null {
  const next = nextChange(state, plan, now)
  switch (next?.kind) {
    case undefined:
      return null
    case 'remove':
      return `${nameOf(plan, next.node)} to be removed`
    case 'promote':
      return `${next.spare.name} to become a server`
    case 'rename':
      return `${nameOf(plan, next.node)} to get its old name back`
    case 'datastore-left':
      return `${nameOf(plan, next.node)} to join the datastore again`
    case 'wait':
      return 'the servers to be complete again'
  }
}

// --- failed servers and their replacements ---------------------------------------------------------------

const servers = (plan: Plan): Member[] => plan.members.filter(({ role }) => role === 'server')
const target = (plan: Plan): number => serverTarget(plan.settings.servers, plan.members.length)
const isMoreThanWanted = (plan: Plan): boolean => servers(plan).length > target(plan)

/** Whether to promote an agent to server. An odd number of servers grows only if two agents can be promoted. */
function wantsAnother(plan: Plan, spares: number): boolean {
  const count = servers(plan).length
  return count < target(plan) && spares >= (count % 2 === 1 ? 2 : 1)
}

/**
 * Returns `replace_after`, multiplied by {@link REPLACE_BACKOFF_FACTOR} for each time that replaced servers came back.
 * Otherwise a site that powers servers off at night would replace them, and copy the datastore, every night.
 */
export function replaceDelayMs({ settings: { replaceAfterMs }, history }: Plan): number {
  const isReturn = (line: Plan['history'][number] | undefined): boolean => line?.cause === 'readmitted'
  const returns = history.filter((line, i) => isReturn(line) && !isReturn(history[i - 1])).length
  return Math.max(
    replaceAfterMs,
    Math.min(replaceAfterMs * REPLACE_BACKOFF_FACTOR ** returns, REPLACE_BACKOFF_MAX_MS),
  )
}

/** Returns the servers to replace: unreachable or with a corrupt datastore for too long, and not healthy in etcd. */
export function deadServers(state: NodeState, plan: Plan, now: Millis): Member[] {
  const replaceAfterMs = replaceDelayMs(plan)
  // A new leader waits for fresh status reports before it declares a server dead, because its own data may be outdated.
  const ledMs = now - (state.replication.leadership?.since ?? now)
  if (replaceAfterMs === 0 || ledMs < FACTS_REPEAT_MS) return []
  const healthy = new Set(
    state.heartbeats.view.datastore?.members.filter((member) => member.healthy).map(({ name }) => name),
  )
  return servers(plan).filter(({ id, name }) => {
    const isCountedOn = plan.datastore.members.includes(id) && healthy.has(name)
    const damagedMs = now - (state.membership.damagedSince.get(id) ?? now)
    return Math.max(downtimeMs(state, id, now) ?? 0, damagedMs) >= replaceAfterMs && !isCountedOn
  })
}

/** Returns the agents that can be promoted to servers, with the most suitable first. */
export function eligibleSpares(state: NodeState, plan: Plan, now: Millis): Member[] {
  const agents = plan.members.filter(
    (member) =>
      member.role === 'agent' &&
      (member.mayServe || plan.settings.promote === 'any') &&
      // Skip an agent whose OS is being upgraded, because it is about to reboot.
      osRolloutStepOf(plan, member.id) === null &&
      // A server cannot be renamed.
      pendingName(plan, member.id) === null &&
      isReady(state, member.id, now),
  )
  return byFitness(
    agents.flatMap((member) => {
      const claim = recordOf(state, member.id)?.claim
      return claim === undefined || claim.serverPreference === 'never'
        ? []
        : [{ node: member.id, claim, member }]
    }),
    rankingFor(plan.settings),
  )
    .map(({ member }) => member)
    .sort((a, b) => Number(b.mayServe) - Number(a.mayServe))
}

/** Whether an agent is ready and has the newest cluster state, which it needs before promotion, like a Raft learner. */
export function isCaughtUp(state: NodeState, id: NodeId, now: Millis): boolean {
  return isReady(state, id, now) && state.heartbeats.indexes.get(id) === certifiedOf(state)?.index
}

const isReady = (state: NodeState, id: NodeId, now: Millis): boolean =>
  isAlive(state, id, now) && factsOf(state, id)?.stage === 'ready'

// --- quorum checks ---------------------------------------------------------------------------------------

/**
 * Returns why no agent can be promoted to server now, or null. The cluster must keep its quorum even if the new server
 * fails immediately. A single-server cluster cannot meet that condition, so it instead commits the promotion only after
 * the new server has signed it.
 */
export function promotionError(state: NodeState, plan: Plan, now: Millis): string | null {
  const { length } = plan.voters
  if (length >= SERVERS_MAX) return `there are ${SERVERS_MAX} servers already`
  const living = livingVoters(state, plan, now).length
  if (length > 1 && !isMajorityOf(living, length + 1)) return `only ${living} of ${length} servers answer`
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
  const few = isLeader(state) ? lackOfVoters(state, plan, id, now) : null
  // Also check that enough servers are still sending heartbeats, which reveals a failure seconds earlier than Raft.
  const heard = quorumMembersOf(plan, plan.voters, (voter) => isAlive(state, voter, now))
  const shortfall = few ?? quorumLackWithout(nameOf(plan, id), { voters: heard, datastore: null }, true)
  if (shortfall !== null) {
    return { message: `without it only ${shortfall.well} of ${shortfall.all} servers answer` }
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
  const members = datastore.members.map((member) => ({ name: member.name, isWell: member.healthy }))
  const lack = quorumLackWithout(name, { voters: null, datastore: members }, true)
  if (lack === null) return null

  const isBack = (server: NodeId): boolean =>
    isAlive(state, server, now) && factsOf(state, server)?.datastore?.healthy === true

  const ownReports = quorumMembersOf(plan, plan.datastore.members, isBack)
  return {
    message: `without it only ${lack.well} of ${lack.all} ${lack.among} are healthy`,
    isRecovering: quorumLackWithout(name, { voters: null, datastore: ownReports }, true) === null,
  }
}

// --- removing a server -----------------------------------------------------------------------------------

const isListed = (state: NodeState, name: string): boolean =>
  state.heartbeats.view.datastore?.members.some((member) => member.name === name) ?? false

export const isNameFree = (
  state: NodeState,
  plan: Plan,
  { id, name }: Pick<Member, 'id' | 'name'>,
): boolean => !isCounted(plan, id) && !isListed(state, name) && !isInKubernetes(state, plan, name)

/** Whether a Node with this name may still exist. k3s reserves the name until the Node and its password are gone. */
function isInKubernetes({ distribution }: NodeState, plan: Plan, name: string): boolean {
  if (!isKubernetes(plan.settings.distribution) || plan.datastore.clusterId === null) return false
  return !distribution.ready || distribution.nodes.some((node) => node.name === name)
}

/** Advances a server's removal. The server first leaves the datastore, and then loses its vote. */
function driveRemoval(step: Step, plan: Plan, act: RemoveLock): void {
  const { state, now } = step
  const isMember = (id: NodeId): boolean => plan.datastore.members.includes(id)
  // Hand over leadership if this leader cannot do the removal: it is being removed itself, or is not an etcd member.
  const successor = successorOf(state, plan, now, isMember(act.node) ? isMember : () => true)
  if (act.node === state.id || (isMember(act.node) && !isMember(state.id) && successor !== null)) {
    transferLeadership(step, successor)
    return
  }
  const removal = watchRemoval(step, plan, act)
  if (shouldCancel(state, plan, act, removal, now)) {
    log(step, 'warn', 'server.stays', { node: act.node, attempt: act.attempt })
    propose(step, { kind: 'stay', node: act.node, attempt: act.attempt })
    return
  }
  if (!isMember(act.node)) {
    if (removal.unsafeSince === null) propose(step, { kind: 'left', node: act.node, attempt: act.attempt })
    return
  }
  if (handsOverRemoval(step, plan, act, removal)) return
  // Confirm that etcd has removed the server. Its absence from etcd's member list proves that only if an earlier list
  // included it, or if the list has had time to refresh. An old list may predate the server's join.
  const isKnown = removal.wasListed || now - removal.since >= 2 * FACTS_REPEAT_MS
  const isGone = state.heartbeats.view.datastore?.healthy === true && !isListed(state, nameOf(plan, act.node))
  if (isKnown && isGone) propose(step, { kind: 'datastore-left', node: act.node, attempt: act.attempt })
}

/**
 * Transfers leadership if a safe removal has stalled because the leader's own etcd member is down. Only the leader
 * removes members, and it needs its own member to do so. That member cannot rejoin or be replaced until the removal ends.
 */
function handsOverRemoval(step: Step, plan: Plan, act: RemoveLock, removal: Removal): boolean {
  const { state, now } = step
  const isOverdue = removal.unsafeSince === null && now - removal.since >= 2 * FACTS_REPEAT_MS
  if (!isOverdue || !isListed(state, nameOf(plan, act.node)) || isServing(state, plan, state.id)) return false
  const canRemove = (id: NodeId): boolean => plan.datastore.members.includes(id) && isServing(state, plan, id)
  const successor = successorOf(state, plan, now, canRemove)
  if (successor !== null) transferLeadership(step, successor)
  return successor !== null
}

function watchRemoval({ state, now }: Step, plan: Plan, { node, attempt }: RemoveLock): Removal {
  const { membership } = state
  const known = membership.removal?.attempt === attempt ? membership.removal : null
  const removal = known ?? { attempt, since: now, wasListed: false, unsafeSince: null }
  membership.removal = removal
  if (isListed(state, nameOf(plan, node))) removal.wasListed = true
  const obstacle = removalObstacle(state, plan, node, now)
  if (obstacle === null || obstacle.isLearnerPending) removal.unsafeSince = null
  else removal.unsafeSince ??= now
  return removal
}

/**
 * Whether to cancel the removal of a healthy server, because another server has failed and the quorum now needs it
 * (rule 6 of docs/protocol.md). A removal that stayed pending would block the replacement of the failed server.
 */
function shouldCancel(state: NodeState, plan: Plan, act: RemoveLock, removal: Removal, now: Millis): boolean {
  const { unsafeSince } = removal
  if (act.why === 'revoked' || unsafeSince === null || now - unsafeSince < REMOVAL_UNSAFE_MS) return false
  if (!isAlive(state, act.node, now)) return false
  return !plan.datastore.members.includes(act.node) || isServing(state, plan, act.node)
}

function isServing(state: NodeState, plan: Plan, id: NodeId): boolean {
  const name = nameOf(plan, id)
  const listed = state.heartbeats.view.datastore?.members.find((member) => member.name === name)
  return factsOf(state, id)?.datastore?.healthy === true && listed?.voter === true && listed.healthy
}

/**
 * Returns the number of the disruption lock under which a server is being removed. Returns null if no server is being
 * removed, or if removing it now would break a quorum.
 */
export const removalUnderWay = ({ membership: { removal } }: NodeState): number | null =>
  removal?.unsafeSince === null ? removal.attempt : null

/** Picks a reachable server to take over leadership, preferably one that has the newest plan. */
export function successorOf(
  state: NodeState,
  plan: Plan,
  now: Millis,
  suits: (id: NodeId) => boolean,
): NodeId | null {
  const index = certifiedOf(state)?.index
  const candidates = livingVoters(state, plan, now).filter(
    (id) => id !== state.id && isServer(plan, id) && !isLeaving(plan, id) && suits(id),
  )
  const current = candidates.filter((id) => state.heartbeats.indexes.get(id) === index)
  return [...(current.length > 0 ? current : candidates)].sort(compareText)[0] ?? null
}

export function membershipDeadlines(state: NodeState): Deadline[] {
  if (!isLeader(state) || planOf(state) === null) return []
  return [{ at: state.membership.checkAt, why: 'looking after the servers' }]
}
