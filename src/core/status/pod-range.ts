/** Warns when the pod CIDR is nearly used up. Each machine needs a /24 from it, or never becomes ready. */

import type { HostProblem } from '../base/problem.ts'
import { isKubernetes } from '../base/settings.ts'
import { bootstrapValue, POD_RANGE } from '../kubernetes/bootstrap-flags.ts'
import { clusterK3sSettings } from '../kubernetes/k3s-settings.ts'
import { prefixLength } from '../plan/mesh-addresses.ts'
import type { Plan } from '../plan/plan.ts'

const NODE_PREFIX_LENGTH = 24
const WARNING_THRESHOLD = 0.9

export function podRangeProblems({
  members,
  settings,
}: {
  readonly members: readonly unknown[]
  readonly settings: Pick<Plan['settings'], 'distribution' | 'k3s'>
}): HostProblem[] {
  const { distribution, k3s } = settings
  const server = clusterK3sSettings(k3s, 'server')
  // Skip the check if `--kube-controller-manager-arg=node-cidr-mask-size` changes the subnet size per node.
  const hasOtherSubnets = server.assignments.some(({ value }) => value.includes('node-cidr-mask-size'))
  if (!isKubernetes(distribution) || hasOtherSubnets) return []

  // Find the pod CIDR, to count how many nodes fit. For k0s, k3s' default CIDR stands in, as it is equally large.
  const ranges = distribution === 'k3s' ? bootstrapValue(server, 'cluster-cidr') : POD_RANGE
  const range = ranges.split(',').find((cidr) => !cidr.includes(':'))
  const nodeCapacity =
    range === undefined ? Number.POSITIVE_INFINITY : 2 ** (NODE_PREFIX_LENGTH - prefixLength(range))
  if (members.length < nodeCapacity * WARNING_THRESHOLD) return []

  return [
    {
      code: 'members.pods-range',
      message: `the cluster has ${members.length} machines, and the pod CIDR has room for ${nodeCapacity}: machines beyond that limit cannot run pods`,
      hint: 'for more machines, create another cluster with a wider range, such as `--cluster-cidr=10.40.0.0/14` for k3s',
    },
  ]
}
