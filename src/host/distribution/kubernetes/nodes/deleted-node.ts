/** Detects that this machine's Node was deleted. A kubelet registers its Node only once after each start. */
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import type { ClusterObservation } from '../../reconciler/observation.ts'
import type { KubernetesApi } from '../api.ts'
import { nullOnApiError } from '../observe-etcd.ts'
import { awaitsRebuild } from '../restore/stale-pods.ts'

/** Whether the API server confirms that the Node, which has been ready since the last start, no longer exists. */
export async function isNodeDeleted(
  spec: KubernetesSpec,
  { self, unready }: ClusterObservation,
  api: KubernetesApi | null,
): Promise<boolean> {
  if (self !== null || unready === undefined || api === null) return false
  if (spec.action !== 'run' || awaitsRebuild(spec)) return false
  return (await nullOnApiError(api.node(spec.self.name).then((node) => node === null))) === true
}

/**
 * Decides how k3s or k0s is restarted to register the Node again. muster restarts no server on which etcd's quorum may
 * depend (rule 6 of docs/protocol.md). k3s removes the etcd member of such a server, which then rejoins. k0s needs a
 * reboot, because its pods would keep their old addresses.
 */
export function restartToRegister(
  spec: KubernetesSpec,
): NonNullable<ClusterObservation['restartToRegister']> {
  if (spec.kind !== 'k3s') return 'by-operator'
  if (spec.role === 'agent' || spec.servers.length === 1) return 'at-once'
  return spec.settings.external ? 'under-lock' : 'by-operator'
}
