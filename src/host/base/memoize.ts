/** Caches the results of pure functions that polls call with the same arguments again and again. */
import { setBounded } from '../../core/base/bounded-map.ts'

const RESULTS_MAX = 4

/** Arguments are compared by their JSON text, so they must not contain a Map, a Set or a function. */
export function memoize<Arguments extends unknown[], Result extends string | null>(
  compute: (...given: Arguments) => Result,
): (...given: Arguments) => Result {
  const results = new Map<string, Result>()
  return (...given) => {
    const key = JSON.stringify(given)
    const result = results.get(key) ?? compute(...given)
    setBounded(results, key, result, RESULTS_MAX)
    return result
  }
}
