/** Distinguishes a member that is powered off from a member on which only muster has stopped. */
import { olderMusterHint } from '../../core/base/older-muster-hint.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { ETCD_PEER_PORT, KUBELET_PORT } from '../distribution/kubernetes/paths.ts'
import { probeTcp } from '../net/reachability.ts'

const PROBED_MEMBERS_MAX = 32

/** Probes the members that the status reports as unreachable, servers first. */
export async function stoppedDaemonProblems({
  cluster,
  nodes,
  problems,
  distribution,
}: StatusDocument): Promise<HostProblem[]> {
  if (distribution.kind === 'none') return []

  const codes = new Set(problems.map(({ code }) => code))
  const unreachable = nodes
    .filter(
      ({ name, role, alive }) =>
        codes.has(`node.silent.${name}`) || (codes.has('leader.none') && role === 'server' && !alive),
    )
    .sort((a, b) => Number(b.role === 'server') - Number(a.role === 'server'))

  const probes = unreachable
    .slice(0, PROBED_MEMBERS_MAX)
    .map(async ({ name, address }): Promise<HostProblem[]> => {
      if (address === null) return []
      const portStates = await Promise.all(
        [ETCD_PEER_PORT, KUBELET_PORT].map((port) => probeTcp(address, port)),
      )
      // An open port of etcd or the kubelet proves that the machine is on.
      if (!portStates.includes('open')) return []
      return [
        {
          code: `node.no-daemon.${name}`,
          message: `${name} is on and its ${portStates[0] === 'open' ? 'etcd' : 'kubelet'} answers, but muster there is stopped or unreachable`,
          hint: `run \`systemctl start muster\` on ${name}. If muster already runs or does not start, run \`muster doctor\` there${olderMusterHint(cluster)}`,
        },
      ]
    })
  return (await Promise.all(probes)).flat()
}
