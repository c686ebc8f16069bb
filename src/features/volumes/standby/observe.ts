/** Gathers the facts about the claims with the failover annotation, from Kubernetes and from their machines. */

import { type BackupServer, requireAliveMachine } from '../backup-server/backup-server.ts'
import { withDeadline } from '../backup-server/deadlines.ts'
import type { PairingFacts } from '../core/pairing-actions.ts'
import type { Machine } from '../core/record.ts'
import { readFailoverGroups } from '../kubernetes/failover-groups.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { readPairings } from '../kubernetes/pairings.ts'

/** A machine that has just lost its power still counts as reachable, and must not hold up the others. */
const CALL_TIMEOUT_MS = 3_000

/** Makes a short call to the machine with this name. */
export function callBriefly<T>(
  server: BackupServer,
  name: string,
  call: (to: Machine, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  return withDeadline(server, CALL_TIMEOUT_MS, new AbortController().signal, async (signal) =>
    call(requireAliveMachine(server, name), signal),
  )
}

export async function observePairings(
  server: BackupServer,
  failoverAfterMs: number,
): Promise<PairingFacts & { readonly version: string | null }> {
  const { api, placements } = server
  const epoch = placements.epoch()
  // Read the pairings before the volumes. A decision about outdated pairings then fails its compare-and-swap.
  const { pairings, version } = await readPairings(api)
  const { volumes } = await readInventory(api)
  const groups = await readFailoverGroups(api, volumes)

  const primaries = [...new Set(pairings.map(({ primary }) => primary.name))]
  const answers = await Promise.all(
    primaries.map((name) =>
      callBriefly(server, name, (to, signal) => server.call(to, 'primaryReports', null, signal)).catch(
        () => [],
      ),
    ),
  )
  const reports = new Map(answers.flat().map((report) => [report.id, report]))
  return { view: server.view(), epoch, failoverAfterMs, pairings, version, volumes, groups, reports }
}
