/** Reports the status problems that `muster recover` causes or fixes, such as a cluster that has split in two. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import { GENERATION_BEHIND_MS } from '../base/timing.ts'
import {
  generationOf,
  isDroppedByRecovery,
  isGenerationFull,
  isOwnOrEarlierGeneration,
  planOf,
} from '../consensus/voters.ts'
import { recordOf } from '../gossip/gossip.ts'
import { departedOf, memberOf, nameOf } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

export function generationProblems(state: NodeState, now: Millis): HostProblem[] {
  if (planOf(state) === null) return []
  return [...conflict(state, now), ...proposed(state), ...(isGenerationFull(state) ? [GENERATION_FULL] : [])]
}

/** Reports a split cluster, in which some nodes remain in a different cluster generation. */
function conflict(state: NodeState, now: Millis): HostProblem[] {
  const own = generationOf(state)
  const plan = planOf(state)
  if (own === null || plan === null) return []
  const begun = [...state.eras.next.values()].find(({ proof }) => proof !== 'proposed')
  // Find the current and former members that disagree with this node about the last `muster recover`. A node that
  // merely missed the recovery gets GENERATION_BEHIND_MS to catch up before it is reported.
  const others = [...state.eras.others].filter(
    ([id, { era, since }]) =>
      (memberOf(plan, id) ?? departedOf(plan, id)) !== undefined &&
      (!isOwnOrEarlierGeneration(state, era) || now - since >= GENERATION_BEHIND_MS),
  )
  const eras = new Set([...(begun === undefined ? [] : [begun.id]), ...others.map(([, { era }]) => era)])
  if (eras.size === 0) return []
  const name = (id: NodeId): string => recordOf(state, id)?.claim.name ?? nameOf(plan, id)
  const who = others
    .map(([id]) => name(id))
    .sort()
    .slice(0, 5)
    .join(', ')
  const list = [...eras].map(
    (era) => `${era.slice(0, 12)}${isOwnOrEarlierGeneration(state, era) ? ' (the one before)' : ''}`,
  )
  return [
    {
      code: 'era.conflict',
      severity: 'error',
      message: `this cluster was recovered more than once, and has split into two generations (independent copies): this machine’s is ${own.slice(0, 12)}, the other ${list.sort().join(', ')}${who === '' ? '' : `: ${who}`}`,
      hint: isDroppedByRecovery(state)
        ? 'both generations keep running, but the other one continues without this server: after `muster reset` here, this machine can join it as a new node'
        : begun === undefined
          ? 'both generations keep running, so choose one to keep. `muster recover` moves a machine from a replaced generation to the new one; after `muster reset`, any machine can join as a new node'
          : 'the other generation replaced this one, and both keep running: run `muster recover` here to follow it, or `muster reset` to join it as a new node',
    },
  ]
}

function proposed(state: NodeState): HostProblem[] {
  const asked = [...state.eras.next.values()].find(({ proof }) => proof === 'proposed')
  if (asked === undefined) return []
  const { by, base } = asked.era.start
  return [
    {
      code: 'era.proposed',
      severity: 'warning',
      message: `${nameOf(base.plan, by.where)} has proposed to recover the cluster without the lost servers, and waits for this server to confirm the recovery`,
      hint: 'review the proposal with `muster recover --dry-run` here, and confirm it with `muster recover`',
    },
  ]
}

export const GENERATION_FULL: HostProblem = {
  code: 'era.full',
  severity: 'warning',
  message:
    'the servers of this cluster can no longer be added, removed or replaced, because the maximum number of server changes has been reached',
  hint: 'the cluster otherwise works normally; to reset the limit, run `muster recover` on every server and then on every agent, or once on the leader with an operator’s key',
}
