/** Reports the status problems that `muster recover` causes or fixes, such as a cluster that has split in two. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import { GENERATION_LAG_GRACE_MS } from '../base/timing.ts'
import {
  generationOf,
  isCurrentOrEarlierGeneration,
  isDroppedByRecovery,
  isGenerationFull,
  planOf,
} from '../consensus/voters.ts'
import { recordOf } from '../gossip/gossip.ts'
import { departedOf, memberOf, nameOf } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

export function generationProblems(state: NodeState, now: Millis): HostProblem[] {
  if (planOf(state) === null) return []
  return [
    ...conflictProblems(state, now),
    ...proposedRecoveryProblems(state),
    ...(isGenerationFull(state) ? [GENERATION_FULL] : []),
  ]
}

/** Reports a split cluster, in which some nodes remain in a different cluster generation. */
function conflictProblems(state: NodeState, now: Millis): HostProblem[] {
  const localId = generationOf(state)
  const plan = planOf(state)
  if (localId === null || plan === null) return []

  const newerGeneration = [...state.generations.announced.values()].find(({ proof }) => proof !== 'proposed')
  // Find the current and former members that disagree with this node about the last `muster recover`. A node that
  // merely missed the recovery gets GENERATION_LAG_GRACE_MS to catch up before it is reported.
  const divergedPeers = [...state.generations.divergedPeers].filter(
    ([id, { era: generationId, since }]) =>
      (memberOf(plan, id) ?? departedOf(plan, id)) !== undefined &&
      (!isCurrentOrEarlierGeneration(state, generationId) || now - since >= GENERATION_LAG_GRACE_MS),
  )
  const otherGenerationIds = new Set([
    ...(newerGeneration === undefined ? [] : [newerGeneration.id]),
    ...divergedPeers.map(([, { era: generationId }]) => generationId),
  ])
  if (otherGenerationIds.size === 0) return []

  const displayName = (id: NodeId): string => recordOf(state, id)?.claim.name ?? nameOf(plan, id)
  const peerNames = divergedPeers
    .map(([id]) => displayName(id))
    .sort()
    .slice(0, 5)
    .join(', ')
  const generationLabels = [...otherGenerationIds].map(
    (generationId) =>
      `${generationId.slice(0, 12)}${isCurrentOrEarlierGeneration(state, generationId) ? ' (the one before)' : ''}`,
  )

  return [
    {
      code: 'era.conflict',
      message: `this cluster was recovered more than once, and has split into two generations (independent copies): this machine’s is ${localId.slice(0, 12)}, the other ${generationLabels.sort().join(', ')}${peerNames === '' ? '' : `: ${peerNames}`}`,
      hint: conflictHint(state, newerGeneration !== undefined),
    },
  ]
}

function conflictHint(state: NodeState, hasNewerGeneration: boolean): string {
  if (isDroppedByRecovery(state)) {
    return 'both generations keep running, but the other one continues without this server: after `muster reset` here, this machine can join it as a new node'
  }
  if (hasNewerGeneration) {
    return 'the other generation replaced this one, and both keep running: run `muster recover` here to follow it, or `muster reset` to join it as a new node'
  }
  return 'both generations keep running, so choose one to keep. `muster recover` moves a machine from a replaced generation to the new one; after `muster reset`, any machine can join as a new node'
}

function proposedRecoveryProblems(state: NodeState): HostProblem[] {
  const proposal = [...state.generations.announced.values()].find(({ proof }) => proof === 'proposed')
  if (proposal === undefined) return []

  const { by, base } = proposal.generation.start
  return [
    {
      code: 'era.proposed',
      message: `${nameOf(base.plan, by.where)} has proposed to recover the cluster without the lost servers, and waits for this server to confirm the recovery`,
      hint: 'review the proposal with `muster recover --dry-run` here, and confirm it with `muster recover`',
    },
  ]
}

export const GENERATION_FULL: HostProblem = {
  code: 'era.full',
  message:
    'the servers of this cluster can no longer be added, removed or replaced, because the maximum number of server changes has been reached',
  hint: 'the cluster otherwise works normally; to reset the limit, run `muster recover` on every server and then on every agent, or once on the leader with an operator’s key',
}
