/** Maps operator keys and read-only keys to Kubernetes groups and roles. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { RemoteCaller } from '../../host/api/remote-access.ts'
import { nullOnStatus } from '../../host/distribution/kubernetes/api-error.ts'
import { listObjects, type Requests, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { listOf, metadataSchema, section, text } from '../../host/distribution/kubernetes/schemas.ts'

const apiGroup = 'rbac.authorization.k8s.io'
const RBAC = `/apis/${apiGroup}/v1`
const READER_ROLE = 'muster:view-without-logs'
/** k3s' Helm jobs can print secret values, and its event about a refused manifest can quote a whole Secret. */
const MAY_QUOTE_SECRETS = ['pods/log', 'events']
const CLUSTER_ROLES: Readonly<Record<RemoteCaller, string>> = {
  operator: 'cluster-admin',
  reader: READER_ROLE,
}

const namedSchema = z.object({ metadata: metadataSchema })
const bindingSchema = z.object({
  roleRef: section({ name: text }),
  subjects: listOf(z.object({ name: text })),
})
const roleSchema = z.object({ rules: listOf(z.looseObject({ resources: listOf(text) })) })

export const groupOf = (role: RemoteCaller): string => `muster:${role}s`

const bindingOf = (name: string, clusterRole: string) => ({
  metadata: { name },
  roleRef: { apiGroup, kind: 'ClusterRole', name: clusterRole },
  subjects: [{ apiGroup, kind: 'Group', name }],
})

/** Creates the group's ClusterRoleBinding. An existing binding is left alone, so that an administrator can change it. */
export async function ensureBinding(api: Requests, role: RemoteCaller): Promise<void> {
  const name = groupOf(role)
  // Resource version 0 reads from the API server's cache, which also works while etcd elects a leader.
  const existing = await readObject(
    api,
    `${RBAC}/clusterrolebindings/${name}?resourceVersion=0`,
    bindingSchema,
  )
  const binding = existing ?? bindingOf(name, CLUSTER_ROLES[role])
  if (existing === null) await nullOnStatus(409, api.request('POST', `${RBAC}/clusterrolebindings`, binding))
  if (binding.roleRef.name === READER_ROLE && binding.subjects.some((subject) => subject.name === name)) {
    await grantView(api, name)
  }
}

/**
 * Grants a group the `view` role except for the pod logs and events in kube-system. RBAC has no deny rules, so the group
 * gets a copy of `view` without those, and `view` itself in every other namespace.
 */
async function grantView(api: Requests, group: string): Promise<void> {
  const rulesOf = async (name: string) =>
    (await readObject(api, `${RBAC}/clusterroles/${name}?resourceVersion=0`, roleSchema))?.rules ?? []

  const rules = (await rulesOf('view'))
    .map((rule) => ({
      ...rule,
      resources: rule.resources.filter((resource) => !MAY_QUOTE_SECRETS.includes(resource)),
    }))
    .filter(({ resources }) => resources.length > 0)
  if (!isDeepStrictEqual(rules, await rulesOf(READER_ROLE))) {
    await nullOnStatus(
      409,
      api.request('PUT', `${RBAC}/clusterroles/${READER_ROLE}`, { metadata: { name: READER_ROLE }, rules }),
    )
  }
  const list = (path: string, fieldSelector: string) => listObjects(api, path, namedSchema, { fieldSelector })
  const bound = (await list(`${RBAC}/rolebindings`, `metadata.name=${group}`)).map(
    ({ metadata }) => metadata.namespace,
  )
  for (const { metadata } of await list('/api/v1/namespaces', 'status.phase=Active')) {
    if (metadata.name === 'kube-system' || bound.includes(metadata.name)) continue
    const path = `${RBAC}/namespaces/${metadata.name}/rolebindings`
    await nullOnStatus(409, api.request('POST', path, bindingOf(group, 'view')))
  }
}
