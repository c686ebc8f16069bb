/**
 * Finds the machines to mark as failed in Kubernetes (rule 14 of docs/protocol.md). Without this, Kubernetes takes one
 * minute to notice a dead node, and six to move its pods.
 *
 *     unreachable for `failover_after` ─▶ suspect ─▶ the leader asks the voters ─▶ lost ─▶ the host tells Kubernetes
 *
 * Each voter pings the suspect's daemon and probes its kubelet port. A machine is lost while the leader and a majority
 * of the voters reach neither, so restarting muster moves no pods. A failed switch moves none either, because at least
 * half of the machines must have responded since the machine became a suspect.
 */
import { type Millis, millis, type NodeId } from '../base/ids.ts'
import { after, type Deadline, log, type Step, send, sendAll } from '../base/step.ts'
import {
  FAILOVER_END_MS,
  FAILOVER_FORGET_MS,
  FAILOVER_RELAYED_MS,
  IDLE_MEMBER_HEARTBEAT_MS,
  MEMBERSHIP_MS,
  PROBE_MS,
  PROBE_ROUND_MS,
  PROBE_VALID_MS,
  PROBED_MAX,
} from '../base/timing.ts'
import { peerTimeoutMs } from '../consensus/heartbeat-timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { isLargeCluster, isLeader, jointConfigOf, planOf, votersOf } from '../consensus/voters.ts'
import { recordOf } from '../gossip/gossip.ts'
import { downtimeMs } from '../membership/downtime.ts'
import { settingsOf } from '../old-formats/plan.ts'
import type { Member } from '../plan/genesis.ts'
import { voteOutcome } from '../plan/joint-config.ts'
import type { MeshFacts } from '../plan/orders.ts'
import type { Plan } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import { isReady } from '../rollouts/node-reports.ts'
import type { NodeState } from '../state.ts'
import type { FailoverState } from './state.ts'

export const startFailover = (): FailoverState => ({
  formerLeader: null,
  directUntil: new Map(),
  suspects: new Map(),
  checkAt: millis(0),
  askedAt: null,
  lost: [],
})

/** Returns how long a machine must be unreachable before its pods are moved, or 0 if this node starts no failovers. */
function waitMs(state: NodeState): number {
  if (!isLeader(state) || state.blocked !== null || state.shutdown !== null) return 0
  return failoverAfterMs(planOf(state))
}

const failoverAfterMs = (plan: Plan | null): number =>
  plan?.settings.k3s == null ? 0 : (settingsOf(plan).failoverAfterMs ?? 0)

export function tickFailover(step: Step, probe: (request: MessageOf<'probe'>) => void): void {
  const { state, now } = step
  const own = state.failover
  const { leader } = state.replication
  const plan = planOf(state)
  if (failoverAfterMs(plan) > 0 && leader !== null && leader !== state.id) own.formerLeader = leader
  if (plan === null || waitMs(state) === 0) {
    own.suspects.clear()
    order(step, [])
    return
  }
  // Do not look for failed machines while received messages are unprocessed, because their senders would look dead.
  if (now < own.checkAt || step.isBehind === true) return
  const hasNew = findSuspects(step, plan)
  if (own.suspects.size > 0 && now >= (own.askedAt ?? Number.NEGATIVE_INFINITY) + PROBE_ROUND_MS) {
    const nodes = [...own.suspects.keys()]
    const request: MessageOf<'probe'> = { kind: 'probe', run: state.session, asked: now, nodes }
    own.askedAt = now
    sendAll(step, votersOf(state), request)
    probe(request)
  }
  // A machine is failed over only if half of the members have responded since it became unreachable. Ping them now,
  // because waiting for their next heartbeats would delay the failover by seconds.
  if (hasNew && !isLargeCluster(plan)) ping(step, idsOf(plan))
  order(step, lostMembers(step, plan))
}

const idsOf = ({ members }: Plan): NodeId[] => members.map(({ id }) => id)

/** Sends an empty probe request, which each receiver answers immediately. */
export function ping(step: Step, ids: readonly NodeId[]): void {
  const { state, now } = step
  for (const id of ids) send(step, id, { kind: 'probe', run: state.session, asked: now, nodes: [] })
}

/** Updates the set of machines that are suspected to have failed. Returns whether a machine was added. */
function findSuspects(step: Step, plan: Plan): boolean {
  const { state, now } = step
  const own = state.failover
  const before = new Map(own.suspects)
  own.suspects.clear()
  own.checkAt = after(step, IDLE_MEMBER_HEARTBEAT_MS)
  for (const { id } of plan.members) {
    if (id === state.id || (downtimeMs(state, id, now) ?? 0) >= FAILOVER_END_MS) continue
    const dueAt = suspectAt(state, id, now)
    own.checkAt = millis(Math.min(own.checkAt, dueAt > now ? dueAt : now + MEMBERSHIP_MS))
    if (now < dueAt || isAlive(state, id, now) || own.suspects.size === PROBED_MAX) continue
    const known = before.get(id)
    const isSame = known !== undefined && !isHeardSince(state, id, known.since)
    const suspect = isSame ? known : { since: now, witnesses: new Map(), heldAt: null }
    own.suspects.set(id, suspect)
    // Count the responding machines when the first probe ends, even if its result arrives slightly earlier.
    const probedAt = suspect.since + PROBE_MS
    if (now < probedAt) own.checkAt = millis(Math.min(own.checkAt, probedAt))
  }
  return [...own.suspects.values()].some(({ since }) => since === now)
}

function suspectAt(state: NodeState, id: NodeId, now: Millis): number {
  const { formerLeader, directUntil } = state.failover
  const leadsSince = state.replication.leadership?.since ?? now
  const heard = state.heard.get(id) ?? leadsSince
  const since = id === formerLeader ? heard : Math.max(heard, leadsSince)
  const dueAt = since + Math.max(waitMs(state), peerTimeoutMs(state, id))
  if (now < dueAt) return dueAt
  // Delay the failover of a machine that had no direct WireGuard connection. Its traffic is relayed through the muster
  // daemon, so a mere restart of that daemon makes the machine look dead.
  const wasDirect =
    state.mesh.peers.some((peer) => peer.id === id && peer.path === 'direct') ||
    (directUntil.get(id) ?? Number.NEGATIVE_INFINITY) >= heard
  return wasDirect ? dueAt : Math.max(dueAt, since + FAILOVER_RELAYED_MS)
}

/** Records when each peer lost its direct WireGuard connection. Call this before `state.mesh` is updated. */
export function noteDirectPaths({ state, now }: Step, facts: MeshFacts): void {
  const { directUntil } = state.failover
  const paths = new Map(facts.peers.map(({ id, path }) => [id, path]))
  for (const { id, path } of state.mesh.peers) {
    if (path === 'direct' && paths.get(id) !== 'direct') directUntil.set(id, now)
  }
  for (const id of directUntil.keys()) if (!paths.has(id)) directUntil.delete(id)
}

export const isHeardSince = ({ heard }: NodeState, id: NodeId, since: Millis): boolean =>
  (heard.get(id) ?? Number.NEGATIVE_INFINITY) >= since

export function handleProbeAnswer(step: Step, from: NodeId, answer: MessageOf<'probe.answer'>): void {
  const { state, now } = step
  const own = state.failover
  const { run, asked, unreachable } = answer
  if (run !== state.session || asked !== own.askedAt || unreachable === null) return
  for (const [id, { since, witnesses }] of own.suspects) {
    if (asked >= since && unreachable.includes(id)) witnesses.set(from, millis(asked))
    else witnesses.delete(from)
  }
  own.checkAt = now
}

function lostMembers({ state, now }: Step, plan: Plan): Member[] {
  const { suspects } = state.failover
  if (suspects.size === 0) return []
  const counted = idsOf(plan).filter((id) => (downtimeMs(state, id, now) ?? 0) < FAILOVER_FORGET_MS)
  return plan.members.filter(({ id }) => {
    const suspect = suspects.get(id)
    if (suspect === undefined) return false
    const answering = counted.filter(
      (other) => other === state.id || isHeardSince(state, other, suspect.since),
    )
    if (2 * answering.length < counted.length) {
      // Machines reconnect one by one after a partition, so probes from during it would fail over the later ones.
      if (now >= suspect.since + PROBE_MS) suspect.heldAt = now
      return false
    }
    const witnesses = [...suspect.witnesses].filter(
      ([, asked]) => now < asked + PROBE_VALID_MS && asked > (suspect.heldAt ?? Number.NEGATIVE_INFINITY),
    )
    const agreeing = new Set(witnesses.map(([voter]) => voter))
    return agreeing.has(state.id) && voteOutcome(jointConfigOf(state), agreeing) === 'won'
  })
}

/**
 * Requests that these machines be marked as failed in Kubernetes. The request expires unless it is repeated, so that a
 * stalled daemon does not mark a machine that has come back in the meantime.
 */
function order(step: Step, lost: readonly Member[]): void {
  const { state } = step
  const own = state.failover
  if (lost.length === 0 && own.lost.length === 0) return
  for (const { id, name } of lost) if (!own.lost.includes(id)) log(step, 'warn', 'failover.begun', { name })
  own.lost = lost.map(({ id }) => id)
  const members = planOf(state)?.members ?? []
  const hostNameOf = (id: NodeId): string | null => recordOf(state, id)?.claim.name ?? null

  const isOnlyOne = (id: NodeId): boolean =>
    members.every(
      (other) => other.id === id || other.role === 'agent' || hostNameOf(other.id) !== hostNameOf(id),
    )

  step.effects.push({
    kind: 'failover',
    order: {
      lost: lost.map(({ id, name, address }) => ({
        name,
        address,
        hostName: isOnlyOne(id) ? hostNameOf(id) : null,
      })),
      servers: apiServers(step).map(({ address }) => address),
      until: after(step, PROBE_ROUND_MS),
    },
  })
}

/** Returns the reachable servers in the order in which to try their APIs: ready ones first, and this one before others. */
function apiServers(step: Step): Member[] {
  const { state, now } = step
  const plan = planOf(state)
  if (plan === null) return []

  const readyFirst = (a: Member, b: Member): number =>
    Number(isReady(step, plan, b.id)) - Number(isReady(step, plan, a.id))

  const localFirst = (a: Member, b: Member): number => Number(b.id === state.id) - Number(a.id === state.id)
  return plan.members
    .filter(({ id, role }) => role === 'server' && isAlive(state, id, now))
    .sort((a, b) => readyFirst(a, b) || localFirst(a, b))
}

export const failoverDeadlines = (state: NodeState): Deadline[] =>
  waitMs(state) === 0 ? [] : [{ at: state.failover.checkAt, why: 'looking for lost machines' }]
