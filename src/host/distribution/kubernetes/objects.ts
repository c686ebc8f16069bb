/** Reads, lists and patches Kubernetes objects of any kind. The caller's schema selects the fields. */
import * as z from 'zod'
import { jsonOrNull } from '../../base/files/json.ts'
import { KubernetesApiError, nullOnStatus } from './api-error.ts'
import type { Metadata } from './schemas.ts'

export interface ApiRequester {
  request(method: string, path: string, body?: object | null): Promise<string>
}
export type ObjectName = Pick<Metadata, 'namespace' | 'name'>

export function parseResponse<T>(schema: z.ZodType<T>, body: string): T {
  const value = jsonOrNull(body)
  const parsed = value === null ? null : schema.safeParse(value)
  if (parsed?.success) return parsed.data

  const message = parsed === null ? 'the API server’s response is not JSON' : z.prettifyError(parsed.error)
  throw new KubernetesApiError('MUSTER_E_KUBERNETES_MALFORMED', message, null)
}

/** Returns null if the object does not exist, or the API server does not serve its kind. */
export async function readObject<T>(
  api: ApiRequester,
  path: string,
  schema: z.ZodType<T>,
): Promise<T | null> {
  const body = await nullOnStatus(404, api.request('GET', path))
  return body === null ? null : parseResponse(schema, body)
}

export interface ListOptions {
  readonly labelSelector?: string
  readonly fieldSelector?: string
  /** Makes HTTP 404 an error. By default, a kind that the API server does not serve yields an empty list. */
  readonly isRequired?: boolean
  /** The page size, for kinds whose objects can be very large. */
  readonly limit?: number
}

/** The number of objects per page. A page of a few megabytes is parsed without delaying the daemon's heartbeats. */
const PAGE_SIZE = 250
/** The maximum number of pages in a list. It allows for 150,000 pods, the most that Kubernetes supports. */
const PAGES_MAX = 600

/** The page schema for each item schema. zod compiles a schema on its first use, which costs more than a short list. */
const pageSchemas = new WeakMap<z.ZodType, z.ZodType>()

const buildPageSchema = <T>(itemSchema: z.ZodType<T>) =>
  z
    .object({
      metadata: pageMetadataSchema,
      items: z.array(itemSchema).nullish(),
    })
    .refine(
      ({ metadata, items }) => metadata !== undefined || items !== undefined,
      'the API server’s response is not a list',
    )

const pageMetadataSchema = z
  .object({ continue: z.string().nullish(), resourceVersion: z.string().nullish() })
  .nullish()

/** Lists all objects of a collection, page by page. `path` must not have a query string. */
export const listObjects = async <T>(
  api: ApiRequester,
  path: string,
  itemSchema: z.ZodType<T>,
  options?: ListOptions,
): Promise<T[]> => (await listWithVersion(api, path, itemSchema, options)).items

/** Like `listObjects`, but also returns the resource version at which a watch can continue. */
export async function listWithVersion<T>(
  api: ApiRequester,
  path: string,
  itemSchema: z.ZodType<T>,
  { isRequired = false, limit = PAGE_SIZE, ...selectors }: ListOptions = {},
): Promise<{ readonly items: T[]; readonly version: string | null }> {
  const schema = (pageSchemas.get(itemSchema) ?? buildPageSchema(itemSchema)) as ReturnType<
    typeof buildPageSchema<T>
  >
  pageSchemas.set(itemSchema, schema)

  const items: T[] = []
  const query = new URLSearchParams({ ...selectors, limit: String(limit) })
  for (let pages = 0; pages < PAGES_MAX; pages++) {
    const url = `${path}?${query}`
    const page = isRequired
      ? parseResponse(schema, await api.request('GET', url))
      : await readObject(api, url, schema)
    for (const item of page?.items ?? []) items.push(item)
    if (!page?.metadata?.continue) return { items, version: page?.metadata?.resourceVersion || null }
    query.set('continue', page.metadata.continue)
  }
  throw new Error(`${path} has more than ${PAGES_MAX * limit} objects`)
}

/** Applies a JSON merge patch, and returns the updated object. It fails if the object has changed since it was read. */
export async function patchObject(
  api: ApiRequester,
  path: string,
  { metadata: { resourceVersion } }: { readonly metadata: Pick<Metadata, 'resourceVersion'> },
  { metadata, ...patch }: { readonly metadata?: object } & Readonly<Record<string, unknown>>,
): Promise<unknown> {
  return JSON.parse(
    await api.request('PATCH', path, { ...patch, metadata: { ...metadata, resourceVersion } }),
  )
}

/** Returns the API path of a namespaced object. `group` is the path of its API group, such as `/api/v1`. */
export const namespacedObjectPath = (
  group: string,
  plural: string,
  { namespace, name }: ObjectName,
): string => `${group}/namespaces/${encodeURIComponent(namespace)}/${plural}/${encodeURIComponent(name)}`
