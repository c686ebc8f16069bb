/** Checks the settings, address ranges and ports before k3s starts. */
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { cidrFlagFor } from '../cluster-cidrs.ts'
import { checkPortFree } from '../free-port.ts'
import { findCidrOverlap } from '../kubernetes/machine/cidr-overlap.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT } from '../kubernetes/paths.ts'
import { noAgentSecret, noEndpoint, rangesOverlap } from '../kubernetes/problems/kubernetes-problems.ts'
import { checkReservedSettings } from '../kubernetes/start/reserved-settings.ts'
import { checkConfigFiles } from './drop-in-guard.ts'
import type { K3sPaths } from './paths.ts'

/** Whether a server lacks the URL of its external datastore. k3s would then start on an empty SQLite database. */
export const isEndpointMissing = ({ role, settings }: KubernetesSpec, endpoint: string | null): boolean =>
  role === 'server' && settings.external && endpoint === null

export async function checkK3sSpec(
  spec: KubernetesSpec,
  machine: MachineNetwork,
  paths: K3sPaths,
  endpoint: string | null,
): Promise<void> {
  const { role, agentSecret } = spec
  checkReservedSettings('k3s', spec)
  checkConfigFiles(spec, machine, paths)
  if (role === 'agent' && agentSecret === null) throw noAgentSecret('k3s')
  if (isEndpointMissing(spec, endpoint)) throw noEndpoint('k3s')

  const clusterExists = spec.clusterId !== null
  const overlap = findCidrOverlap(spec, machine)
  if (overlap !== null) {
    const hint = clusterExists
      ? 'change the address range of the conflicting network, because k3s cannot change the pod and service ranges of an existing cluster'
      : `choose another range, such as \`args: [--${cidrFlagFor(overlap.range.purpose)}=172.20.0.0/16]\` under muster.distribution, and apply it with \`muster config apply FILE\``
    throw rangesOverlap('k3s', overlap, hint)
  }
}

export async function checkPorts({ role, self, settings }: KubernetesSpec): Promise<void> {
  if (role === 'agent') return
  await checkPortFree('0.0.0.0', API_PORT)
  if (settings.external) return
  for (const address of ['127.0.0.1', self.address]) {
    await checkPortFree(address, ETCD_PEER_PORT)
    await checkPortFree(address, ETCD_CLIENT_PORT)
  }
}
