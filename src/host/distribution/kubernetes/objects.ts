/** Reads and changes single objects of Kubernetes, whose fields the caller's schema names. */
import * as z from 'zod'
import { type KubernetesApi, KubernetesApiError } from './api.ts'

export type Requests = Pick<KubernetesApi, 'request'>

export const metadataSchema = z.object({
  name: z.string(),
  namespace: z.string().default(''),
  resourceVersion: z.string(),
  annotations: z.record(z.string(), z.string()).default({}),
})
export interface KubernetesObject {
  readonly metadata: z.infer<typeof metadataSchema>
}

/** Null if it does not exist, or its kind does not. */
export async function readObject<T>(api: Requests, path: string, schema: z.ZodType<T>): Promise<T | null> {
  try {
    return schema.parse(JSON.parse(await api.request('GET', path)))
  } catch (error) {
    if (error instanceof KubernetesApiError && error.status === 404) return null
    throw error
  }
}

export async function listObjects<T>(api: Requests, path: string, item: z.ZodType<T>): Promise<T[]> {
  return (await readObject(api, path, z.object({ items: z.array(item) })))?.items ?? []
}

/**
 * A merge patch, which replaces lists as a whole. It fails if the object has changed since it was read.
 * @returns the object as it is now
 */
export async function patchObject(
  api: Requests,
  path: string,
  { metadata: { resourceVersion } }: KubernetesObject,
  { metadata, ...patch }: { readonly metadata?: object } & Readonly<Record<string, unknown>>,
): Promise<unknown> {
  return JSON.parse(
    await api.request('PATCH', path, { ...patch, metadata: { ...metadata, resourceVersion } }),
  )
}

/** @param group such as `/api/v1` */
export const pathOf = (
  group: string,
  plural: string,
  { namespace, name }: Pick<KubernetesObject['metadata'], 'namespace' | 'name'>,
): string => `${group}/namespaces/${encodeURIComponent(namespace)}/${plural}/${encodeURIComponent(name)}`
