/** Maps operator keys and read-only keys to Kubernetes groups and roles. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { RemoteCaller } from '../../host/api/remote-access.ts'
import { nullOnStatus } from '../../host/distribution/kubernetes/api-error.ts'
import { type ApiRequester, listObjects, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { listSchema, metadataSchema, section, text } from '../../host/distribution/kubernetes/schemas.ts'

const apiGroup = 'rbac.authorization.k8s.io'
const RBAC_API_PATH = `/apis/${apiGroup}/v1`
const READER_ROLE = 'muster:view-without-logs'
/** k3s' Helm jobs can print secret values, and its event about a refused manifest can quote a whole Secret. */
const RESOURCES_THAT_QUOTE_SECRETS = ['pods/log', 'events']
const CLUSTER_ROLES: Readonly<Record<RemoteCaller, string>> = {
  operator: 'cluster-admin',
  reader: READER_ROLE,
}

const namedObjectSchema = z.object({ metadata: metadataSchema })
const bindingSchema = z.object({
  roleRef: section({ name: text }),
  subjects: listSchema(z.object({ name: text })),
})
const roleSchema = z.object({ rules: listSchema(z.looseObject({ resources: listSchema(text) })) })

export const toKubernetesGroup = (role: RemoteCaller): string => `muster:${role}s`

const buildBinding = (name: string, clusterRole: string) => ({
  metadata: { name },
  roleRef: { apiGroup, kind: 'ClusterRole', name: clusterRole },
  subjects: [{ apiGroup, kind: 'Group', name }],
})

/** Creates the group's ClusterRoleBinding. An existing binding is left alone, so that an administrator can change it. */
export async function ensureRoleBinding(api: ApiRequester, role: RemoteCaller): Promise<void> {
  const name = toKubernetesGroup(role)
  // Resource version 0 reads from the API server's cache, which also works while etcd elects a leader.
  const existingBinding = await readObject(
    api,
    `${RBAC_API_PATH}/clusterrolebindings/${name}?resourceVersion=0`,
    bindingSchema,
  )

  const binding = existingBinding ?? buildBinding(name, CLUSTER_ROLES[role])
  if (existingBinding === null) {
    await nullOnStatus(409, api.request('POST', `${RBAC_API_PATH}/clusterrolebindings`, binding))
  }
  if (binding.roleRef.name === READER_ROLE && binding.subjects.some((subject) => subject.name === name)) {
    await grantView(api, name)
  }
}

/**
 * Grants a group the `view` role except for the pod logs and events in kube-system. RBAC has no deny rules, so the group
 * gets a copy of `view` without those, and `view` itself in every other namespace.
 */
async function grantView(api: ApiRequester, group: string): Promise<void> {
  const readRules = async (name: string) =>
    (await readObject(api, `${RBAC_API_PATH}/clusterroles/${name}?resourceVersion=0`, roleSchema))?.rules ??
    []

  const rules = (await readRules('view'))
    .map((rule) => ({
      ...rule,
      resources: rule.resources.filter((resource) => !RESOURCES_THAT_QUOTE_SECRETS.includes(resource)),
    }))
    .filter(({ resources }) => resources.length > 0)
  if (!isDeepStrictEqual(rules, await readRules(READER_ROLE))) {
    await nullOnStatus(
      409,
      api.request('PUT', `${RBAC_API_PATH}/clusterroles/${READER_ROLE}`, {
        metadata: { name: READER_ROLE },
        rules,
      }),
    )
  }

  const listNamedObjects = (path: string, fieldSelector: string) =>
    listObjects(api, path, namedObjectSchema, { fieldSelector })

  const boundNamespaces = (
    await listNamedObjects(`${RBAC_API_PATH}/rolebindings`, `metadata.name=${group}`)
  ).map(({ metadata }) => metadata.namespace)
  for (const { metadata } of await listNamedObjects('/api/v1/namespaces', 'status.phase=Active')) {
    if (metadata.name === 'kube-system' || boundNamespaces.includes(metadata.name)) continue
    const path = `${RBAC_API_PATH}/namespaces/${metadata.name}/rolebindings`
    await nullOnStatus(409, api.request('POST', path, buildBinding(group, 'view')))
  }
}
