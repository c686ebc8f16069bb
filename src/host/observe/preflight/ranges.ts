/** Reports the addresses that both this machine and the cluster use, before and after the cluster has formed. */

import { networkInterfaces } from 'node:os'
import type { HostProblem } from '../../../core/base/problem.ts'
import { type ClusterSettings, isKubernetes } from '../../../core/base/settings.ts'
import { clusterK3sSettings } from '../../../core/kubernetes/k3s-settings.ts'
import { cidrFlagFor, kubernetesRanges } from '../../distribution/cluster-cidrs.ts'
import { rangeTakenError } from '../../net/mesh/mesh-problems.ts'
import { routesOfAllTables } from '../../net/mesh/network-scan.ts'
import { readKernelRoutes } from '../../net/mesh/pod-routes.ts'
import {
  type AddressUse,
  asCidr,
  type ClusterRange,
  cidrContains,
  findConflicts,
  formatRangeConflict,
  type RangeConflict,
} from '../../net/ranges/conflicts.ts'
import { connectedHosts, nameServers, resolveHosts, systemHosts } from '../../net/ranges/known-hosts.ts'
import { localNetworks } from '../../net/ranges/local-networks.ts'
import type { PreflightConfig } from './environment.ts'

/** Returns a text that changes with the routes and the name servers, as after a new DHCP lease. */
export const networkFingerprint = (): string => [readKernelRoutes(), ...nameServers('/')].join()

const clusterRanges = (cluster: ClusterSettings): ClusterRange[] => [
  ...(cluster.vpnMode === 'none' ? [] : [{ purpose: 'mesh', cidr: cluster.vpnCidr } as const]),
  ...kubernetesRanges(cluster),
]

async function readAddressUses({
  interfaceName,
  hosts = [],
  root = '/',
}: PreflightConfig): Promise<AddressUse[]> {
  // A machine without a mesh does not need `ip`.
  const routes = await routesOfAllTables().catch(() => [])
  return [...localNetworks(routes, interfaceName), ...(await resolveHosts([...systemHosts(root), ...hosts]))]
}

/** Reports a conflict that would cut the machine off as an error, which delays the bootstrap. */
export async function newClusterRangeProblems(config: PreflightConfig): Promise<HostProblem[]> {
  const { distribution: kind } = config.cluster
  const ranges = clusterRanges(config.cluster)
  // Connections count only now, because the cluster makes its own within its ranges.
  const uses = [
    ...(await readAddressUses(config)),
    ...(await resolveHosts(connectedHosts(config.root ?? '/'))),
  ]

  const problems = worstOfEachRange(findConflicts(ranges, uses, 'new')).map((conflict): HostProblem => {
    const { purpose } = conflict.range
    const hint =
      kind === 'k0s' && purpose !== 'mesh'
        ? 'k0s always uses this range: use k3s, or renumber the overlapping network'
        : `for a new cluster, set a different range on every machine, such as ${freeRangeSetting(purpose, ranges, uses)}, and restart muster. For an existing cluster, renumber the overlapping network instead`
    if (!conflict.breaksConnectivity) return conflictWarning(conflict, hint)

    const owner = purpose !== 'mesh' && isKubernetes(kind) ? kind : 'mesh'
    return { code: `${owner}.range-overlap`, message: formatRangeConflict(conflict), hint }
  })

  // Keep only the first problem of each code, because the errors for the pod and Service ranges share a code.
  return problems.filter((problem) => problems.find(({ code }) => code === problem.code) === problem)
}

/** @param members the cluster addresses of the members */
export async function formedClusterRangeProblems(
  config: PreflightConfig,
  members: readonly string[],
): Promise<HostProblem[]> {
  const { cluster, interfaceName } = config
  const conflicts = findConflicts(clusterRanges(cluster), await readAddressUses(config), 'formed')
  const unintended = conflicts.filter((conflict) => !isIntended(conflict, cluster, members))

  return worstOfEachRange(unintended).flatMap((conflict) => {
    if (conflict.range.purpose !== 'mesh' || !conflict.breaksConnectivity || conflict.use.kind === 'server') {
      return conflictWarning(
        conflict,
        'give that host or network another address, because a cluster’s ranges cannot change',
      )
    }
    // While its interface is down, the mesh reports the conflict itself.
    return interfaceName in networkInterfaces() ? rangeTakenError(conflict).problem : []
  })
}

/** Whether the address probably belongs to the cluster: a route to pods, or a reference to a member or a Service. */
function isIntended(
  { range, use }: RangeConflict,
  { distribution, k3s }: ClusterSettings,
  members: readonly string[],
): boolean {
  if (use.kind === 'network' || use.kind === 'server') return false
  // Only flannel's VXLAN keeps all of its routes on its own interfaces.
  const isVxlan =
    distribution === 'k3s' &&
    k3s?.flannel === 'vxlan' &&
    clusterK3sSettings(k3s, 'server').value('flannel-backend') === null
  if (use.kind === 'route' || use.device !== undefined) return range.purpose === 'pod' && !isVxlan
  return range.purpose === 'service' || members.map(asCidr).includes(use.cidr)
}

const WARNING_CODES = { mesh: 'range.mesh', pod: 'range.pod', service: 'range.service' } as const

const conflictWarning = (conflict: RangeConflict, hint: string): HostProblem => ({
  code: WARNING_CODES[conflict.range.purpose],
  message: `${formatRangeConflict(conflict)}, which this machine or its pods may be unable to reach`,
  hint,
})

const worstOfEachRange = (conflicts: readonly RangeConflict[]): RangeConflict[] =>
  [...Map.groupBy(conflicts, ({ range }) => range.purpose).values()].flatMap(
    (rangeConflicts) =>
      rangeConflicts.find(({ breaksConnectivity }) => breaksConnectivity) ?? rangeConflicts.slice(0, 1),
  )

/** The ranges that hints suggest. They differ by purpose, so that an operator can follow several hints at once. */
const SUGGESTED_RANGES = {
  pod: ['172.20.0.0/16', '172.28.0.0/16', '10.142.0.0/16'],
  service: ['172.21.0.0/16', '172.29.0.0/16', '10.143.0.0/16'],
  mesh: ['172.22.0.0/16', '172.30.0.0/16', '10.186.0.0/16'],
}

function freeRangeSetting(
  purpose: ClusterRange['purpose'],
  ranges: readonly ClusterRange[],
  uses: readonly AddressUse[],
): string {
  const isFree = (cidr: string): boolean =>
    [...ranges, ...uses].every((other) => !cidrContains(cidr, other.cidr) && !cidrContains(other.cidr, cidr))

  const cidr = SUGGESTED_RANGES[purpose].find(isFree) ?? 'RANGE'
  return purpose === 'mesh'
    ? `\`${cidr}\` for muster.vpn.cidr`
    : `\`args: [--${cidrFlagFor(purpose)}=${cidr}]\` under muster.distribution`
}
