/** Reports the agents that have waited too long for the name of the machine that they replace. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import { pendingName } from '../plan/changes/membership.ts'
import type { Member } from '../plan/genesis.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import { conditionStartTime } from './since.ts'

/** Deleting a Node takes seconds. muster removes k3s' own finalizers if they take longer. */
const RENAME_OVERDUE_AFTER_MS = 2 * 60_000

const conditionKey = (id: NodeId): string => `waiting.rename.${id}`

/** Lists the agents whose predecessor has left the cluster, but whose new name is still in use. */
const listPendingNames = (plan: Plan): { readonly agent: Member; readonly newName: string }[] =>
  plan.members.flatMap((agent) => {
    const newName = pendingName(plan, agent.id)
    return newName === null || plan.members.some(({ name }) => name === newName) ? [] : [{ agent, newName }]
  })

/** Returns the keys under which `state.problemSince` must record when each wait began. */
export const pendingNameKeys = (plan: Plan): string[] =>
  listPendingNames(plan).map(({ agent }) => conditionKey(agent.id))

export function pendingNameProblems({ problemSince }: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const isOverdue = ({ id }: Member): boolean =>
    now - conditionStartTime(problemSince, conditionKey(id), now) >= RENAME_OVERDUE_AFTER_MS

  return listPendingNames(plan)
    .filter(({ agent }) => isOverdue(agent))
    .map(({ agent, newName }) => ({
      code: `name.not-freed.${agent.name}`,
      message: `${agent.name} cannot take over the name ${newName}, or become a server, until the old Node ${newName} is deleted`,
      hint: `check with \`kubectl get node ${newName} -o yaml\` whether a finalizer keeps the Node, and with \`kubectl delete node ${newName} --wait=false\` whether an admission webhook does. muster continues once the Node is gone`,
    }))
}
