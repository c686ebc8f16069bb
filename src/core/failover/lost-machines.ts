/**
 * Finds the machines to mark as failed in Kubernetes (rule 14 of docs/protocol.md). Without this, Kubernetes takes one
 * minute to notice a dead node, and six to move its pods.
 *
 *     unreachable for `failover_after` ─▶ suspect ─▶ the leader asks the voters ─▶ lost ─▶ the host tells Kubernetes
 *
 * Each voter pings the suspect's daemon and probes its kubelet port. Two rules avoid moving pods needlessly:
 * - A machine counts as lost only while the leader and a majority of the voters reach neither the daemon nor the
 *   kubelet. Restarting muster therefore moves no pods, because the kubelet still answers.
 * - At least half of the machines must have responded since the machine became a suspect. A failed network switch,
 *   which makes most machines unreachable at once, therefore moves no pods either.
 */
import { type Millis, millis, type NodeId } from '../base/ids.ts'
import { type Deadline, deadlineAfter, log, type Step, send, sendAll } from '../base/step.ts'
import {
  FAILOVER_END_AFTER_MS,
  FAILOVER_FORGET_AFTER_MS,
  IDLE_MEMBER_HEARTBEAT_INTERVAL_MS,
  KUBELET_PROBE_INTERVAL_MS,
  KUBELET_PROBE_TIMEOUT_MS,
  KUBELET_PROBE_TTL_MS,
  MEMBERSHIP_CHECK_INTERVAL_MS,
  PROBED_MACHINES_MAX,
  RELAYED_FAILOVER_MIN_DELAY_MS,
} from '../base/timing.ts'
import { peerTimeoutMs } from '../consensus/heartbeat-timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { isLargeCluster, isLeader, jointConfigOf, planOf, votersOf } from '../consensus/voters.ts'
import { recordOf } from '../gossip/gossip.ts'
import { downtimeMs } from '../membership/downtime.ts'
import { settingsOf } from '../old-formats/plan.ts'
import type { Member } from '../plan/genesis.ts'
import { voteOutcome } from '../plan/joint-config.ts'
import type { Plan } from '../plan/plan.ts'
import type { ObservedMeshState, StalledMachine } from '../plan/specs.ts'
import type { MessageOf } from '../protocol.ts'
import { isNodeReady } from '../rollouts/node-reports.ts'
import type { NodeState } from '../state.ts'
import { expediteStallCheck, updateStalledMachines } from './stalled-machines.ts'
import type { FailoverState } from './state.ts'

export const initialFailoverState = (): FailoverState => ({
  formerLeader: null,
  directUntil: new Map(),
  suspects: new Map(),
  checkAt: millis(0),
  probeRequestedAt: null,
  failedMachines: [],
  lastFailureAt: null,
  stalledSince: new Map(),
  hasReportedStalled: false,
  checkedViewVersion: 0,
})

export const startsFailovers = (state: NodeState): boolean =>
  isLeader(state) && state.blocked === null && state.shutdown === null

/** Returns how long a machine must be unreachable before its pods are moved, or 0 if this node starts no failovers. */
function failoverDelayMs(state: NodeState): number {
  return startsFailovers(state) ? failoverAfterMs(planOf(state)) : 0
}

const failoverAfterMs = (plan: Plan | null): number =>
  plan?.settings.k3s == null ? 0 : (settingsOf(plan).failoverAfterMs ?? 0)

export function tickFailover(step: Step, probe: (request: MessageOf<'probe'>) => void): void {
  const { state, now } = step
  const failover = state.failover
  const { leader } = state.replication
  const plan = planOf(state)

  if (failoverAfterMs(plan) > 0 && leader !== null && leader !== state.id) failover.formerLeader = leader
  if (plan === null || failoverDelayMs(state) === 0) {
    failover.suspects.clear()
    failover.stalledSince.clear()
    emitFailoverSpec(step, [], [])
    return
  }

  expediteStallCheck(step)
  // Do not look for failed machines while received messages are unprocessed, because their senders would look dead.
  if (now < failover.checkAt || step.isBehind === true) return

  const hasNewSuspect = updateSuspects(step, plan)
  if (
    failover.suspects.size > 0 &&
    now >= (failover.probeRequestedAt ?? Number.NEGATIVE_INFINITY) + KUBELET_PROBE_INTERVAL_MS
  ) {
    const nodes = [...failover.suspects.keys()]
    const request: MessageOf<'probe'> = { kind: 'probe', run: state.session, asked: now, nodes }
    failover.probeRequestedAt = now
    sendAll(step, votersOf(state), request)
    probe(request)
  }

  // A machine is failed over only if half of the members have responded since it became unreachable. Ping them now,
  // because waiting for their next heartbeats would delay the failover by seconds.
  if (hasNewSuspect && !isLargeCluster(plan)) ping(step, memberIds(plan))

  const lost = lostMembers(step, plan)
  if (lost.some(({ id }) => !failover.failedMachines.includes(id))) failover.lastFailureAt = now
  emitFailoverSpec(step, lost, updateStalledMachines(step, plan))
}

const memberIds = ({ members }: Plan): NodeId[] => members.map(({ id }) => id)

/** Sends an empty probe request, which each receiver answers immediately. */
export function ping(step: Step, ids: readonly NodeId[]): void {
  const { state, now } = step
  for (const id of ids) send(step, id, { kind: 'probe', run: state.session, asked: now, nodes: [] })
}

/** Updates the set of machines that are suspected to have failed. Returns whether a machine was added. */
function updateSuspects(step: Step, plan: Plan): boolean {
  const { state, now } = step
  const failover = state.failover
  const previousSuspects = new Map(failover.suspects)
  failover.suspects.clear()
  failover.checkAt = deadlineAfter(step, IDLE_MEMBER_HEARTBEAT_INTERVAL_MS)

  for (const { id } of plan.members) {
    if (id === state.id || (downtimeMs(state, id, now) ?? 0) >= FAILOVER_END_AFTER_MS) continue

    const dueAt = suspectAt(state, id, now)
    failover.checkAt = millis(
      Math.min(failover.checkAt, dueAt > now ? dueAt : now + MEMBERSHIP_CHECK_INTERVAL_MS),
    )
    if (now < dueAt || isAlive(state, id, now) || failover.suspects.size === PROBED_MACHINES_MAX) continue

    const previous = previousSuspects.get(id)
    const isStillSuspect = previous !== undefined && !isSeenSince(state, id, previous.since)
    const suspect = isStillSuspect ? previous : { since: now, witnesses: new Map(), heldBackAt: null }
    failover.suspects.set(id, suspect)

    // Count the responding machines when the first probe ends, even if its result arrives slightly earlier.
    const probedAt = suspect.since + KUBELET_PROBE_TIMEOUT_MS
    if (now < probedAt) failover.checkAt = millis(Math.min(failover.checkAt, probedAt))
  }

  return [...failover.suspects.values()].some(({ since }) => since === now)
}

/** Returns the time from which a machine that stays unreachable is suspected to have failed. */
function suspectAt(state: NodeState, id: NodeId, now: Millis): number {
  const { formerLeader, directUntil } = state.failover
  const leaderSince = state.replication.leadership?.since ?? now
  const lastSeenAt = state.lastSeen.get(id) ?? leaderSince
  // Only the former leader sent heartbeats to this node before the election. Other machines count from then on.
  const since = id === formerLeader ? lastSeenAt : Math.max(lastSeenAt, leaderSince)
  const dueAt = since + Math.max(failoverDelayMs(state), peerTimeoutMs(state, id))
  if (now < dueAt) return dueAt

  // Delay the failover of a machine that had no direct WireGuard connection. Its traffic is relayed through the muster
  // daemon, so a mere restart of that daemon makes the machine look dead.
  const wasDirect =
    state.mesh.peers.some((peer) => peer.id === id && peer.path === 'direct') ||
    (directUntil.get(id) ?? Number.NEGATIVE_INFINITY) >= lastSeenAt
  return wasDirect ? dueAt : Math.max(dueAt, since + RELAYED_FAILOVER_MIN_DELAY_MS)
}

/** Records when each peer lost its direct WireGuard connection. Call this before `state.mesh` is updated. */
export function recordLostDirectPaths({ state, now }: Step, observedMesh: ObservedMeshState): void {
  const { directUntil } = state.failover
  const paths = new Map(observedMesh.peers.map(({ id, path }) => [id, path]))
  for (const { id, path } of state.mesh.peers) {
    if (path === 'direct' && paths.get(id) !== 'direct') directUntil.set(id, now)
  }

  for (const id of directUntil.keys()) if (!paths.has(id)) directUntil.delete(id)
}

export const isSeenSince = ({ lastSeen }: NodeState, id: NodeId, since: Millis): boolean =>
  (lastSeen.get(id) ?? Number.NEGATIVE_INFINITY) >= since

export function handleProbeAnswer(step: Step, from: NodeId, answer: MessageOf<'probe.answer'>): void {
  const { state, now } = step
  const failover = state.failover
  const { run: session, asked: requestedAt, unreachable } = answer
  if (session !== state.session || requestedAt !== failover.probeRequestedAt || unreachable === null) return

  for (const [id, { since, witnesses }] of failover.suspects) {
    // A voter counts as a witness only by a probe that was requested after the machine became a suspect.
    if (requestedAt >= since && unreachable.includes(id)) witnesses.set(from, millis(requestedAt))
    else witnesses.delete(from)
  }
  failover.checkAt = now
}

/**
 * Returns the suspects that the leader and a majority of the voters cannot reach, provided that at least half of the
 * members have responded since each became a suspect.
 */
function lostMembers({ state, now }: Step, plan: Plan): Member[] {
  const { suspects } = state.failover
  if (suspects.size === 0) return []

  const countedMembers = memberIds(plan).filter(
    (id) => (downtimeMs(state, id, now) ?? 0) < FAILOVER_FORGET_AFTER_MS,
  )
  return plan.members.filter(({ id }) => {
    const suspect = suspects.get(id)
    if (suspect === undefined) return false

    const respondingMembers = countedMembers.filter(
      (otherId) => otherId === state.id || isSeenSince(state, otherId, suspect.since),
    )
    if (2 * respondingMembers.length < countedMembers.length) {
      // Machines reconnect one by one after a partition, so probes from during it would fail over the later ones.
      if (now >= suspect.since + KUBELET_PROBE_TIMEOUT_MS) suspect.heldBackAt = now
      return false
    }

    const witnesses = [...suspect.witnesses].filter(
      ([, requestedAt]) =>
        now < requestedAt + KUBELET_PROBE_TTL_MS &&
        requestedAt > (suspect.heldBackAt ?? Number.NEGATIVE_INFINITY),
    )
    const agreeingVoters = new Set(witnesses.map(([voter]) => voter))
    return agreeingVoters.has(state.id) && voteOutcome(jointConfigOf(state), agreeingVoters) === 'won'
  })
}

/**
 * Requests that these machines be marked as failed in Kubernetes. The request expires unless it is repeated, so that a
 * stalled daemon does not mark a machine that has come back in the meantime.
 */
function emitFailoverSpec(step: Step, lost: readonly Member[], stalled: readonly StalledMachine[]): void {
  const { state } = step
  const failover = state.failover
  const wasEmpty = failover.failedMachines.length === 0 && !failover.hasReportedStalled
  if (wasEmpty && lost.length === 0 && stalled.length === 0) return
  failover.hasReportedStalled = stalled.length > 0

  for (const { id, name } of lost) {
    if (!failover.failedMachines.includes(id)) log(step, 'warn', 'failover.begun', { name })
  }
  failover.failedMachines = lost.map(({ id }) => id)

  const members = planOf(state)?.members ?? []
  const hostNameOf = (id: NodeId): string | null => recordOf(state, id)?.claim.name ?? null

  const isHostNameUniqueAmongServers = (id: NodeId): boolean =>
    members.every(
      (otherMember) =>
        otherMember.id === id ||
        otherMember.role === 'agent' ||
        hostNameOf(otherMember.id) !== hostNameOf(id),
    )

  step.effects.push({
    kind: 'failover',
    spec: {
      lost: lost.map(({ id, name, address }) => ({
        name,
        address,
        hostName: isHostNameUniqueAmongServers(id) ? hostNameOf(id) : null,
      })),
      stalled,
      servers: apiServers(step).map(({ address }) => address),
      until: deadlineAfter(step, KUBELET_PROBE_INTERVAL_MS),
    },
  })
}

/** Returns the reachable servers in the order to try their APIs: ready ones first, and this one before others. */
function apiServers(step: Step): Member[] {
  const { state, now } = step
  const plan = planOf(state)
  if (plan === null) return []

  const readyFirst = (a: Member, b: Member): number =>
    Number(isNodeReady(step, plan, b.id)) - Number(isNodeReady(step, plan, a.id))

  const localFirst = (a: Member, b: Member): number => Number(b.id === state.id) - Number(a.id === state.id)
  return plan.members
    .filter(({ id, role }) => role === 'server' && isAlive(state, id, now))
    .sort((a, b) => readyFirst(a, b) || localFirst(a, b))
}

export const failoverDeadlines = (state: NodeState): Deadline[] =>
  failoverDelayMs(state) === 0 ? [] : [{ at: state.failover.checkAt, why: 'looking for lost machines' }]
