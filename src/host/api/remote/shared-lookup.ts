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
const CACHE_FALLBACK_MS = 1_000

type Resolve = (name: string, hints: number) => Promise<LookupAddress[]>

/** Returns a lookup function that yields all addresses of a host, as sockets with `autoSelectFamily` expect. */
export function sharedLookup(
  resolve: Resolve = (name, hints) => lookup(name, { all: true, hints }),
): LookupFunction {
  const running = new Map<string, Promise<LookupAddress[]>>()
  const last = new Map<string, LookupAddress[]>()
  return (name, { hints = 0 }, done) => {
    const answer = running.get(name) ?? resolve(name, hints).finally(() => running.delete(name))
    running.set(name, answer)
    const known = last.get(name)
    answer.then(
      (addresses) => last.set(name, addresses),
      () => null,
    )
    Promise.race([answer, ...(known ? [sleep(CACHE_FALLBACK_MS, known, { ref: false })] : [])]).then(
      (addresses) => done(null, addresses),
      (error) => done(error, []),
    )
  }
}
