/**
 * Resolves members' names. Node resolves two at a time, and the name of a machine that is off may take ten seconds. Three
 * requests for it would keep the names of the living waiting until each request has timed out, again and again.
 */
import type { LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import type { LookupFunction } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

/** After this the last answer counts. If it is stale, the key of whoever answers shows that. */
const PATIENCE_MS = 1_000

type Resolve = (name: string, hints: number) => Promise<LookupAddress[]>

/** For connections with `autoSelectFamily`, which ask for all addresses. */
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
    Promise.race([answer, ...(known ? [sleep(PATIENCE_MS, known, { ref: false })] : [])]).then(
      (addresses) => done(null, addresses),
      (error) => done(error, []),
    )
  }
}
