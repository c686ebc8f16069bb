/** Derives this node's lifecycle stage, from `discovering` to `ready`. */
import type { Millis } from '../base/ids.ts'
import { eligibleBootstrapMembers } from '../bootstrap/bootstrap.ts'
import { isMember, planOf } from '../consensus/voters.ts'
import { isDistributionInDesiredState } from '../datastore/distribution.ts'
import { bootstrapQuorum } from '../plan/genesis.ts'
import { isLeaving } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import type { NodeStage } from '../status/status.ts'

export function computeStage(state: NodeState, now: Millis): NodeStage {
  if (state.blocked !== null) return 'blocked'
  if (state.genesisId === null) {
    if (state.bootstrap.candidacy !== null) return 'founding'
    const eligibleCount = eligibleBootstrapMembers(state, now).length
    return eligibleCount >= bootstrapQuorum(state.settings.expect) ? 'founding' : 'discovering'
  }

  if (!isMember(state)) return 'joining'
  const plan = planOf(state)
  if (plan !== null && isLeaving(plan, state.id)) return 'leaving'
  if (!state.mesh.up || !state.meshed) return 'meshing'
  return isDistributionInDesiredState(state) ? 'ready' : 'distributing'
}
