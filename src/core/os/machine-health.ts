/** Defines the health check that a machine must pass after a trial boot or a guarded command. */
import { isDistributionInDesiredState } from '../datastore/distribution.ts'
import type { Plan } from '../plan/plan.ts'
import { servingFailure } from '../serving/state.ts'
import type { NodeState } from '../state.ts'
import { isCutOffFromAgents } from './reached-members.ts'

export const isMachineHealthy = (state: NodeState): boolean =>
  isSystemHealthy(state) && isDistributionInDesiredState(state)

/** Whether the machine is healthy, apart from Kubernetes and the datastore. */
export function isSystemHealthy(state: NodeState): boolean {
  return (
    state.blocked === null &&
    (state.os.observed?.failedCheck ?? null) === null &&
    state.mesh.up &&
    state.meshed &&
    state.replication.leader !== null &&
    !isCutOffFromAgents(state)
  )
}

/** Explains why the machine has not passed its health check. */
export function machineHealthError(state: NodeState, plan: Plan): string {
  if (!state.mesh.up || !state.meshed) return 'the mesh does not come up'

  if (state.replication.leader === null) {
    return plan.members.some(({ id }) => state.links.has(id))
      ? 'it sees no leader'
      : 'it reaches no other machine'
  }

  if (isCutOffFromAgents(state)) return 'it reaches no other machine'
  if (!isDistributionInDesiredState(state)) {
    return state.distribution.problems[0]?.message ?? 'the distribution is not ready'
  }
  return state.os.observed?.failedCheck ?? servingFailure(state) ?? 'it was not healthy for long enough'
}
