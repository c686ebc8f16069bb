/** Caches the results of pure functions that polls call with the same arguments again and again. */
import { setBounded } from '../../core/base/bounded-map.ts'

const CACHED_RESULTS_MAX = 4

/** Arguments are compared by their JSON text, so they must not contain a Map, a Set or a function. */
export function memoize<Arguments extends unknown[], Result extends string | null>(
  compute: (...args: Arguments) => Result,
): (...args: Arguments) => Result {
  const results = new Map<string, Result>()
  return (...args) => {
    const key = JSON.stringify(args)
    const result = results.get(key) ?? compute(...args)
    setBounded(results, key, result, CACHED_RESULTS_MAX)
    return result
  }
}
