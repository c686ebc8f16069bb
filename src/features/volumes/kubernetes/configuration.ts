/** Hashes the Kubernetes objects that configure apps, so that a change to them can trigger a datastore backup. */
import { hash } from 'node:crypto'
import * as z from 'zod'
import { type ApiRequester, listObjects, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { listSchema, metadataSchema } from '../../../host/distribution/kubernetes/schemas.ts'

export const hashValues = (...values: unknown[]): string =>
  hash('sha256', JSON.stringify(values)).slice(0, 16)

const APP_NAMESPACES_SELECTOR = 'metadata.namespace!=kube-system'
/**
 * The built-in Kubernetes resources whose changes trigger a backup, each with its field selector. The Secrets with
 * Helm's release history are left out, because they are large.
 */
const BUILT_IN_RESOURCES = {
  '/api/v1/configmaps': APP_NAMESPACES_SELECTOR,
  '/api/v1/secrets': `${APP_NAMESPACES_SELECTOR},type!=helm.sh/release.v1`,
  '/api/v1/services': APP_NAMESPACES_SELECTOR,
  '/apis/networking.k8s.io/v1/ingresses': APP_NAMESPACES_SELECTOR,
}
/**
 * The page size for listing Kubernetes objects. Each can be about 1 MiB, and a page must fit the API client's response
 * limit.
 */
const PAGE_ITEMS = 20
/**
 * Reduces a Kubernetes object to a hash, to detect changes. Annotations and status are left out, because controllers
 * update them constantly.
 */
const objectSchema = z
  .looseObject({ metadata: metadataSchema })
  .transform(({ metadata, data, binaryData, spec }) => ({
    content: hashValues(metadata.uid, data, binaryData, spec),
    isOwned: metadata.ownerReferences.length > 0,
  }))

export async function hashConfiguration(api: ApiRequester): Promise<string> {
  const lists = Object.entries(BUILT_IN_RESOURCES).map(([path, fieldSelector]) =>
    listObjects(api, path, objectSchema, { fieldSelector, limit: PAGE_ITEMS }),
  )
  return hashValues(await Promise.all(lists))
}

/**
 * Kubernetes creates an APIService with this label for each API version that has custom resources. These objects are
 * tiny, whereas listing the CustomResourceDefinitions would download megabytes of schemas.
 */
const CUSTOM_API_SELECTOR = { labelSelector: 'kube-aggregator.kubernetes.io/automanaged=true' }
/**
 * k3s records its etcd snapshots as objects in this API group. Changes to these objects are ignored, or each backup
 * could trigger another backup.
 */
const K3S_GROUP = 'k3s.cattle.io'
const apiServiceSchema = z.object({ spec: z.object({ group: z.string(), version: z.string() }) })
const discoverySchema = z.object({ resources: listSchema(z.object({ name: z.string() })) })

/** Hashes the custom resources of all namespaces, except those with an owner reference, which controllers generate. */
export async function hashCustomResources(api: ApiRequester): Promise<string> {
  const services = await listObjects(
    api,
    '/apis/apiregistration.k8s.io/v1/apiservices',
    apiServiceSchema,
    CUSTOM_API_SELECTOR,
  )

  const contents: string[] = []
  for (const { spec } of services.filter(({ spec }) => spec.group !== K3S_GROUP)) {
    const path = `/apis/${spec.group}/${spec.version}`
    const resources = (await readObject(api, path, discoverySchema))?.resources ?? []
    for (const { name } of resources.filter(({ name }) => !name.includes('/'))) {
      // Skip a custom resource type that cannot be listed, for example because its conversion webhook is down, so that
      // changes to the other types are still detected.
      const objects = await listObjects(api, `${path}/${name}`, objectSchema, { limit: PAGE_ITEMS }).catch(
        () => [],
      )
      for (const { content, isOwned } of objects) if (!isOwned) contents.push(content)
    }
  }
  return hashValues(contents.sort())
}
