/**
 * Predicts whether a server can go down without breaking the quorum (rule 6 of docs/protocol.md), so that the leader
 * does not schedule a reboot that the servers would refuse. The binding decision is made by a majority, in permits.ts.
 */

import type { NodeId } from '../base/ids.ts'
import type { StateAt } from '../base/step.ts'
import { reachableVoters } from '../consensus/election.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import { isLeader } from '../consensus/voters.ts'
import { isDatastoreInternal, listQuorumMembers, nameOf, type Plan } from '../plan/plan.ts'
import { type QuorumShortfall, quorumShortfallWithout } from '../plan/quorum.ts'
import { needsHealthyDatastore } from '../plan/rollback-restore.ts'
import type { NodeStatusReport } from '../protocol.ts'
import type { NodeState } from '../state.ts'

/** Returns what the quorum would be missing if the server went down, or null if the server can be spared. */
export function quorumShortfallIfDown(view: StateAt, plan: Plan, node: NodeId): QuorumShortfall | null {
  const { state, now } = view
  const respondingVoters = isLeader(state) ? reachableVoters(state, plan, now) : plan.voters
  const liveVoters = respondingVoters.filter((id) => isAlive(state, id, now))

  const isServing = (id: NodeId): boolean =>
    liveVoters.includes(id) && datastoreStatusOf(view, plan, id)?.healthy === true

  const isAvailable = needsHealthyDatastore(plan, node)
    ? isServing
    : (id: NodeId): boolean => liveVoters.includes(id)
  return quorumShortfallWithout(nameOf(plan, node), {
    voters: listQuorumMembers(plan, plan.voters, isAvailable),
    datastore: isDatastoreInternal(plan) ? listQuorumMembers(plan, plan.datastore.members, isServing) : null,
  })
}

/**
 * Returns a server's datastore health. The leader uses that server's report, and other nodes use the leader's summary.
 */
export function datastoreStatusOf({ state }: StateAt, plan: Plan, id: NodeId): NodeStatusReport['datastore'] {
  if (isLeader(state)) return reportedStatusOf(state, id)?.datastore ?? null

  const { datastore } = state.heartbeats.view
  if (datastore === null || !hasReported(state, id)) return null

  const name = nameOf(plan, id)
  return { ...datastore, healthy: datastore.members.some((member) => member.name === name && member.healthy) }
}

/** Whether the node is this one, or the leader's view has a current status report from it. */
export function hasReported({ id: self, heartbeats }: NodeState, id: NodeId): boolean {
  const stage = heartbeats.view.nodes.get(id)?.stage
  return id === self || (stage !== undefined && stage !== 'discovering' && stage !== 'blocked')
}

/**
 * Whether etcd has a voting member that muster has not recorded, which happens if a join succeeds after muster aborted
 * it. No other server may go down until the member is recorded, because etcd's quorum may need its vote.
 */
export function hasUncountedVoter(view: StateAt, plan: Plan): boolean {
  // Read etcd's member list from each server's own report. The leader's summary is one heartbeat older, and could miss
  // a member that has just joined.
  const reportedMembers = plan.datastore.members.flatMap(
    (id) => datastoreStatusOf(view, plan, id)?.members ?? [],
  )
  const voterNames = reportedMembers.filter(({ voter }) => voter).map(({ name }) => name)
  return plan.members.some(
    ({ id, name, role }) =>
      role === 'server' && voterNames.includes(name) && !plan.datastore.members.includes(id),
  )
}
