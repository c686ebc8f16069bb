/** Gathers the facts about the claims with the failover annotation, from Kubernetes and from their machines. */

import { type BackupServer, requireAliveMachine } from '../backup-server/backup-server.ts'
import { withDeadline } from '../backup-server/deadlines.ts'
import { withMachinePaths } from '../backup-server/observe-targets.ts'
import { findFailoverGroups } from '../core/failover-groups.ts'
import type { Pairing, PrimaryReport } from '../core/pairing.ts'
import { needsStandby, type PairingFacts } from '../core/pairing-actions.ts'
import type { Machine } from '../core/record.ts'
import { readPodsAndNodes } from '../kubernetes/failover-groups.ts'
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
  const inventory = await readInventory(api)
  const annotated = inventory.volumes.filter(({ policy }) => policy.hasFailover)
  const { pods, nodes } = await readPodsAndNodes(api, annotated)
  const groups = findFailoverGroups(inventory.volumes, pods, nodes)

  const known = { ...inventory, view: server.view(), pairings, pods, nodes, paths: new Map() }
  const involved = [
    ...annotated.map(({ machine }) => machine),
    ...pairings.map(({ standby }) => standby.name),
  ]
  const [reports, targetFacts] = await Promise.all([
    readReports(server, pairings),
    withMachinePaths(server, known, annotated, involved, CALL_TIMEOUT_MS),
  ])
  const facts = { ...targetFacts, view: server.view(), epoch, failoverAfterMs, version, groups, reports }
  if (!groups.some((group) => needsStandby(group, facts))) return facts

  const machines = facts.view.machines.map(({ name }) => name)
  return await withMachinePaths(server, facts, annotated, machines, CALL_TIMEOUT_MS)
}

async function readReports(
  server: BackupServer,
  pairings: readonly Pairing[],
): Promise<Map<string, PrimaryReport>> {
  const primaries = [...new Set(pairings.map(({ primary }) => primary.name))]
  const answers = await Promise.all(
    primaries.map((name) =>
      callBriefly(server, name, (to, signal) => server.call(to, 'primaryReports', null, signal)).catch(
        () => [],
      ),
    ),
  )
  return new Map(answers.flat().map((report) => [report.id, report]))
}
