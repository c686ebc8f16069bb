/** Hashes the Kubernetes objects that configure apps, so that a change to them can trigger a datastore backup. */
import { hash } from 'node:crypto'
import * as z from 'zod'
import { listObjects, type Requests, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { listOf, metadataSchema } from '../../../host/distribution/kubernetes/schemas.ts'

export const hashOf = (...values: unknown[]): string => hash('sha256', JSON.stringify(values)).slice(0, 16)

const OF_APPS = 'metadata.namespace!=kube-system'
/** The field selector for each built-in kind of object. Helm's release history is left out because of its size. */
const BUILT_IN = {
  '/api/v1/configmaps': OF_APPS,
  '/api/v1/secrets': `${OF_APPS},type!=helm.sh/release.v1`,
  '/api/v1/services': OF_APPS,
  '/apis/networking.k8s.io/v1/ingresses': OF_APPS,
}
/** An object can hold about 1 MiB, so a page of this size stays below the API client's response limit. */
const PAGE_ITEMS = 20
/** Hashes an object's content. Annotations and status are left out, because controllers keep their state there. */
const objectSchema = z
  .looseObject({ metadata: metadataSchema })
  .transform(({ metadata, data, binaryData, spec }) => ({
    content: hashOf(metadata.uid, data, binaryData, spec),
    isOwned: metadata.ownerReferences.length > 0,
  }))

export async function hashConfiguration(api: Requests): Promise<string> {
  const lists = Object.entries(BUILT_IN).map(([path, fieldSelector]) =>
    listObjects(api, path, objectSchema, { fieldSelector, limit: PAGE_ITEMS }),
  )
  return hashOf(await Promise.all(lists))
}

/**
 * Kubernetes creates an APIService with this label for each API version that has custom resources. These objects are
 * tiny, whereas listing the CustomResourceDefinitions would download megabytes of schemas.
 */
const CUSTOM_APIS = { labelSelector: 'kube-aggregator.kubernetes.io/automanaged=true' }
/** k3s records etcd snapshots in this API group. If the group were hashed, each backup could trigger another backup. */
const K3S_GROUP = 'k3s.cattle.io'
const apiServiceSchema = z.object({ spec: z.object({ group: z.string(), version: z.string() }) })
const discoverySchema = z.object({ resources: listOf(z.object({ name: z.string() })) })

/** Hashes the custom resources of all namespaces, except those with an owner reference, which controllers generate. */
export async function hashCustomResources(api: Requests): Promise<string> {
  const services = await listObjects(
    api,
    '/apis/apiregistration.k8s.io/v1/apiservices',
    apiServiceSchema,
    CUSTOM_APIS,
  )
  const contents: string[] = []
  for (const { spec } of services.filter(({ spec }) => spec.group !== K3S_GROUP)) {
    const path = `/apis/${spec.group}/${spec.version}`
    const resources = (await readObject(api, path, discoverySchema))?.resources ?? []
    for (const { name } of resources.filter(({ name }) => !name.includes('/'))) {
      // A kind cannot be listed while its conversion webhook is down. That error must not hide changes to other kinds.
      const objects = await listObjects(api, `${path}/${name}`, objectSchema, { limit: PAGE_ITEMS }).catch(
        () => [],
      )
      for (const { content, isOwned } of objects) if (!isOwned) contents.push(content)
    }
  }
  return hashOf(contents.sort())
}
