/**
 * Can the cluster spare a server for a while (rule 6)? One node's view, which keeps the leader from starting
 * what no voter would permit. permits.ts decides, by a majority.
 */

import type { NodeId } from '../base/ids.ts'
import { livingVoters } from '../consensus/election.ts'
import { factsOf, isAlive } from '../consensus/heartbeats.ts'
import { isLeader } from '../consensus/voters.ts'
import { isDatastoreInternal, nameOf, type Plan, quorumMembersOf } from '../plan/plan.ts'
import { type QuorumLack, quorumLackWithout } from '../plan/quorum.ts'
import { needsHealthyDatastore } from '../plan/rollback-restore.ts'
import type { NodeFacts } from '../protocol.ts'
import type { StateAt } from '../rollouts/node-reports.ts'
import type { NodeState } from '../state.ts'

export function whyNotSpared(look: StateAt, plan: Plan, node: NodeId): QuorumLack | null {
  const { state, now } = look
  const answering = isLeader(state) ? livingVoters(state, plan, now) : plan.voters
  const living = answering.filter((id) => isAlive(state, id, now))
  const isServing = (id: NodeId): boolean =>
    living.includes(id) && datastoreSeen(look, plan, id)?.healthy === true
  const isThere = needsHealthyDatastore(plan, node) ? isServing : (id: NodeId): boolean => living.includes(id)
  return quorumLackWithout(nameOf(plan, node), {
    voters: quorumMembersOf(plan, plan.voters, isThere),
    datastore: isDatastoreInternal(plan) ? quorumMembersOf(plan, plan.datastore.members, isServing) : null,
  })
}

/** The leader uses each server's own report, others the leader's view. */
export function datastoreSeen({ state }: StateAt, plan: Plan, id: NodeId): NodeFacts['datastore'] {
  if (isLeader(state)) return factsOf(state, id)?.datastore ?? null
  const { datastore } = state.heartbeats.view
  if (datastore === null || !hasReported(state, id)) return null
  const name = nameOf(plan, id)
  return { ...datastore, healthy: datastore.members.some((member) => member.name === name && member.healthy) }
}

export function hasReported({ id: self, heartbeats }: NodeState, id: NodeId): boolean {
  const stage = heartbeats.view.nodes.get(id)?.stage
  return id === self || (stage !== undefined && stage !== 'discovering' && stage !== 'blocked')
}

/**
 * The datastore counts a voter that the plan does not: its join was given up just before it succeeded. It has
 * to join again first: another act could wait for this very vote.
 */
export function hasUncountedVoter(look: StateAt, plan: Plan): boolean {
  // Not the combined view, which is a heartbeat old.
  const words = plan.datastore.members.flatMap((id) => datastoreSeen(look, plan, id)?.members ?? [])
  const voters = words.filter(({ voter }) => voter).map(({ name }) => name)
  return plan.members.some(
    ({ id, name, role }) =>
      role === 'server' && voters.includes(name) && !plan.datastore.members.includes(id),
  )
}
