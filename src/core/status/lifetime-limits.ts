/** Warns before a cluster uses up its mesh addresses, revocations and recoveries. */
import type { HostProblem } from '../base/problem.ts'
import { planOf } from '../consensus/voters.ts'
import { GENERATIONS_MAX } from '../generations/generation.ts'
import { addressCapacity } from '../plan/mesh-addresses.ts'
import { DEPARTED_MAX, isObsoleteRevocation } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

/** The warning comes early, because one `muster recover` can use half of the remaining addresses. */
const WARNING_THRESHOLD = 0.8

const NEW_CLUSTER_HINT =
  'save a backup with `muster snapshot save`, and restore it in a new cluster with `muster snapshot recover`'

export function lifetimeLimitProblems(state: NodeState): HostProblem[] {
  const plan = planOf(state)
  if (plan === null) return []

  const { vpnMode, vpnCidr } = plan.settings
  const limits = [
    {
      name: 'addresses',
      used: vpnMode === 'none' ? 0 : plan.nextAddress - 1,
      max: addressCapacity(vpnCidr),
      what: `mesh addresses in ${vpnCidr}, and every new or reinstalled machine needs an unused one`,
      hint: `the range cannot change. To get more addresses, ${NEW_CLUSTER_HINT}. Give that cluster a wider \`vpn.cidr\``,
    },
    {
      name: 'revocations',
      used: plan.departed.filter(
        (departure) => departure.why === 'revoked' && !isObsoleteRevocation(plan, departure),
      ).length,
      max: DEPARTED_MAX,
      what: 'possible revocations',
      hint: 'run `muster token rotate`. From format level 18 on, the agents that were revoked before a rotation do not count',
    },
    {
      name: 'recoveries',
      used: state.durable.eras.length,
      max: GENERATIONS_MAX,
      what: 'possible recoveries with `muster recover`',
      hint: `to reset the count, ${NEW_CLUSTER_HINT}`,
    },
  ]

  return limits
    .filter(({ used, max }) => used >= max * WARNING_THRESHOLD)
    .map(({ name, used, max, what: description, hint }) => ({
      code: `cluster.limit.${name}`,
      message: `the cluster has used ${used} of its ${max} ${description}`,
      hint,
    }))
}
