/** Maps operator keys and read-only keys to Kubernetes groups and roles. */
import type { RemoteCaller } from '../../host/api/remote-access.ts'
import { nullOnStatus } from '../../host/distribution/kubernetes/api-error.ts'
import type { Requests } from '../../host/distribution/kubernetes/objects.ts'

const apiGroup = 'rbac.authorization.k8s.io'
const BINDINGS = `/apis/${apiGroup}/v1/clusterrolebindings`
const CLUSTER_ROLES: Readonly<Record<RemoteCaller, string>> = { operator: 'cluster-admin', reader: 'view' }

export const groupOf = (role: RemoteCaller): string => `muster:${role}s`

/** Creates the group's ClusterRoleBinding. An existing binding is left alone, so that an administrator can change it. */
export async function ensureBinding(api: Requests, role: RemoteCaller): Promise<void> {
  const name = groupOf(role)
  // Resource version 0 reads from the API server's cache, which also works while etcd elects a leader.
  if ((await nullOnStatus(404, api.request('GET', `${BINDINGS}/${name}?resourceVersion=0`))) !== null) return
  const binding = {
    metadata: { name },
    roleRef: { apiGroup, kind: 'ClusterRole', name: CLUSTER_ROLES[role] },
    subjects: [{ apiGroup, kind: 'Group', name }],
  }
  await nullOnStatus(409, api.request('POST', BINDINGS, binding))
}
