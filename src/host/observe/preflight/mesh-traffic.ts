/** Tests the mesh with an ordinary TCP connection, because a firewall may admit only muster's own probes. */
import type { HostProblem } from '../../../core/base/problem.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import { ETCD_PEER_PORT } from '../../distribution/kubernetes/paths.ts'
import { addressesOn, isTunnelDevice } from '../../net/p2p/addresses/interfaces.ts'
import { answersTcp } from '../../net/reachability.ts'

/** Returns a problem for each running member that does not answer. Tests nothing if this machine is not in a mesh. */
export async function meshTrafficProblems({ self, nodes }: StatusDocument): Promise<HostProblem[]> {
  if (!addressesOn(isTunnelDevice).has(self.address ?? '')) return []
  const results = nodes.map(async ({ name, address, alive, path }): Promise<HostProblem[]> => {
    if (!alive || path === 'self' || address === null || (await answersTcp(address, ETCD_PEER_PORT))) {
      return []
    }
    return [
      {
        code: 'firewall.mesh',
        severity: 'error',
        machines: [name],
        message: `TCP connections through the mesh do not reach ${name}`,
        hint: `run \`muster doctor\` on ${name}, which checks its firewall. The firewall must allow all traffic on the mesh interface`,
      },
    ]
  })
  return (await Promise.all(results)).flat()
}
