/**
 * Shares one DNS lookup among concurrent connections to the same host. Node runs only two lookups at a time, and
 * resolving a powered-off machine's name can take ten seconds, so duplicates would block the lookups of healthy
 * members.
 */
import type { LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import type { LookupFunction } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

/**
 * If a DNS lookup takes longer than this, the result of the previous lookup is used. An outdated IP address is safe to
 * try, because the client verifies the server's TLS key before it sends a request.
 */
const CACHE_FALLBACK_AFTER_MS = 1_000

type Resolve = (name: string, hints: number) => Promise<LookupAddress[]>

/** Returns a lookup function that yields all addresses of a host, as sockets with `autoSelectFamily` expect. */
export function sharedLookup(
  resolve: Resolve = (name, hints) => lookup(name, { all: true, hints }),
): LookupFunction {
  const pendingLookups = new Map<string, Promise<LookupAddress[]>>()
  const lastResults = new Map<string, LookupAddress[]>()

  return (name, { hints = 0 }, callback) => {
    const pendingLookup =
      pendingLookups.get(name) ?? resolve(name, hints).finally(() => pendingLookups.delete(name))
    pendingLookups.set(name, pendingLookup)

    const cachedAddresses = lastResults.get(name)
    pendingLookup.then(
      (addresses) => lastResults.set(name, addresses),
      () => null,
    )

    Promise.race([
      pendingLookup,
      ...(cachedAddresses ? [sleep(CACHE_FALLBACK_AFTER_MS, cachedAddresses, { ref: false })] : []),
    ]).then(
      (addresses) => callback(null, addresses),
      (error) => callback(error, []),
    )
  }
}
