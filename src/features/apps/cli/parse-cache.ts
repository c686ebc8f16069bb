/**
 * Caches parsed manifests for the life of a command. `muster sites apply` compares one manifest with every site, and
 * parsing a large one blocks the requests of all sites for about a second.
 */
import { parseManifestValues } from '../../../config/manifest/read-manifest.ts'

/** Bounds the memory of each cache if the sites have different manifests. */
const CACHED_CHARACTERS_MAX = 32 * 1024 ** 2

/** Caches a pure function of a manifest. Its other arguments are compared as JSON. Callers must not modify a result. */
export function cacheByManifest<Arguments extends unknown[], Result extends object>(
  compute: (text: string, ...args: Arguments) => Result,
): (text: string, ...args: Arguments) => Result {
  const resultsByText = new Map<string, Map<string, Result>>()
  let cachedCharacters = 0

  return (text, ...args) => {
    const key = JSON.stringify(args)
    const cached = resultsByText.get(text)?.get(key)
    if (cached !== undefined) return cached

    const result = compute(text, ...args)
    if (cachedCharacters + text.length > CACHED_CHARACTERS_MAX) {
      resultsByText.clear()
      cachedCharacters = 0
    }
    resultsByText.set(text, (resultsByText.get(text) ?? new Map<string, Result>()).set(key, result))
    cachedCharacters += text.length
    return result
  }
}

export const cachedManifestValues: (text: string) => readonly unknown[] = cacheByManifest(parseManifestValues)
