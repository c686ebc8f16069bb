/**
 * Makes a resumed rollout retry its failed machines first. If the cause of the failure was not really fixed, the
 * rollout then halts again before it harms another machine. Resuming clears the rollout's list of failures, so the
 * failed machines are read from the plan's history.
 */
import type { NodeId } from '../base/ids.ts'
import type { StateAt } from '../base/step.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import { isNodeAwaited } from './node-reports.ts'
import type { RolloutStrategy } from './rollout-steps.ts'

/** Lists the machine of each history entry that has one of the `failureNames`, since the last `beginName` entry. */
export function failuresSince(
  { history }: Plan,
  beginName: string,
  failureNames: readonly string[],
): NodeId[] {
  return history
    .slice(history.findLastIndex(({ cause }) => cause === beginName) + 1)
    .filter(({ cause }) => failureNames.includes(cause))
    .flatMap(({ node }) => node ?? [])
}

/** Holds the other machines back until the failed ones are done. A failed machine that is powered off delays nobody. */
export function retryingFirst(
  view: StateAt,
  plan: Plan,
  failedNodes: readonly NodeId[],
  strategy: RolloutStrategy,
): RolloutStrategy {
  const { rollout, inProgress: nodesInStep, waitReasonOf } = strategy
  const retriedNode = failedNodes.find(
    (id) => rollout.left.includes(id) && (nodesInStep.includes(id) || isNodeAwaited(view, id)),
  )
  if (retriedNode === undefined) return strategy

  return {
    ...strategy,
    nextRole: isServer(plan, retriedNode) ? 'servers' : 'agents',
    // A failed leader does not wait for the other servers.
    servers: [],
    waitReasonOf: (id) =>
      id === retriedNode ? waitReasonOf(id) : `waits for the retry on ${nameOf(plan, retriedNode)}`,
  }
}
