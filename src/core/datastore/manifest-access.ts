/** Which members get the texts of manifests. */

import type { NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import type { HostProblem } from '../base/problem.ts'
import { MANIFESTS_AT_ONCE_SINCE, RELEASE } from '../base/record.ts'
import { recordOf } from '../gossip/gossip.ts'
import { isServer, type Plan } from '../plan/plan.ts'
import { settingsUnderWay } from '../plan/revisions.ts'
import type { NodeState } from '../state.ts'

/** Manifests may hold Secrets, and the token alone makes an agent. */
export const mayHaveManifests = (state: NodeState, plan: Plan, id: NodeId): boolean =>
  isServer(plan, id) || (isOld(state, id) && areOldAgentsServed(state, plan))

const isOld = (state: NodeState, id: NodeId): boolean =>
  (recordOf(state, id)?.rules ?? RELEASE) < MANIFESTS_AT_ONCE_SINCE

/**
 * An agent of release 14 starts nothing without the manifests. Anybody can claim that release, so it gets them
 * only if a server would give them anyway, a person admits the machines, or it has to follow a rollout.
 * @until 14
 */
const areOldAgentsServed = (state: NodeState, plan: Plan): boolean =>
  plan.voters.some((id) => isOld(state, id)) ||
  plan.settings.admission === 'approve' ||
  settingsUnderWay(plan) !== null

/** Such an agent only reports that no machine has the file. @until 14 */
export function oldAgentProblems(state: NodeState, plan: Plan): HostProblem[] {
  if (plan.settings.k3s?.manifests === undefined || areOldAgentsServed(state, plan)) return []
  const waiting = plan.members.filter(({ id }) => {
    const told = state.heartbeats.view.nodes.get(id)
    return told?.alive === true && told.stage === 'distributing' && isOld(state, id)
  })
  if (waiting.length === 0) return []
  return [
    {
      code: 'release.needs-manifests',
      severity: 'warning',
      message: `the older muster on ${joinNames(waiting.map(({ name }) => name))} starts ${plan.settings.distribution} only if it has the manifests, which agents do not get`,
      hint: 'update muster there; or run `muster config set admission approve`: older agents get them if a person admits each machine',
    },
  ]
}
