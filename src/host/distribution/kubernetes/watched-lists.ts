/**
 * Keeps the list of a collection until a watch reports a change, so that polling an idle cluster is cheap.
 *
 * A hung API server sends no events either. A caller must therefore make one ordinary request with each poll, and must
 * list the objects again before it acts on them.
 */
import type * as z from 'zod'
import type { KubernetesApi } from './api.ts'
import { listWithVersion } from './objects.ts'

export type ListCollection = <T>(path: string, itemSchema: z.ZodType<T>) => Promise<readonly T[]>

/** An unchanged list is dropped after this time, which also ends the watches that nobody needs any more. */
const CACHE_TTL_MS = 5 * 60_000

export function watchedLists(api: Pick<KubernetesApi, 'request' | 'watch'>): ListCollection {
  const cache = new Map<string, { readonly item: z.ZodType; readonly items: readonly unknown[] }>()

  const dropOnChange = async (path: string, version: string): Promise<void> => {
    // Wait for the first event, or for the watch to end.
    for await (const _ of api.watch(path, version, undefined, CACHE_TTL_MS)) break
    cache.delete(path)
  }

  return async <T>(path: string, itemSchema: z.ZodType<T>) => {
    const cached = cache.get(path)
    if (cached?.item === itemSchema) return cached.items as readonly T[]

    const { items, version } = await listWithVersion(api, path, itemSchema)
    if (version !== null && !cache.has(path)) {
      cache.set(path, { item: itemSchema, items })
      void dropOnChange(path, version)
    }
    return items
  }
}
