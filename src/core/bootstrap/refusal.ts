/** Decides whether peer records, local data or host problems prevent this node from forming a cluster. */

import type { Millis } from '../base/ids.ts'
import { hasTrait } from '../base/problem.ts'
import { isNodePresent } from '../gossip/gossip.ts'
import { isCompatible } from '../gossip/release-compatibility.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { isClusterBelieved, isOrphanDataBelieved } from './joining.ts'

export type BootstrapRefusal = MessageOf<'founding.refused'>['reason']

/**
 * The problem code that is reported while changed kernel routes are being checked for overlaps with the cluster's IP
 * ranges. Reporting a problem keeps the cluster from forming before the result is known.
 */
export const POSSIBLE_OVERLAP = 'perhaps.range-overlap'

/** Whether a problem must be fixed before the cluster forms. */
export const blocksBootstrap = (code: string): boolean =>
  code === POSSIBLE_OVERLAP || hasTrait({ code }, 'blocks-bootstrap')

/** Returns the reason that keeps this node from taking part in bootstrap, or null if there is none. */
export function bootstrapRefusal(state: NodeState, now: Millis): BootstrapRefusal | null {
  if (state.blocked !== null || state.bootstrap.problems.length > 0) return 'blocked'
  if (state.genesisId !== null) return 'formed'
  if (state.settings.pin !== null) return 'pinned'
  if (state.distribution.dataPresent) return 'datastore'

  for (const knownRecord of state.gossip.records.values()) {
    const { genesis, datastore } = knownRecord.signed.record
    const isFormed = genesis !== null && isClusterBelieved(state, genesis, now)
    const isOrphan = genesis === null && datastore && isOrphanDataBelieved(state, now)
    if (!(isFormed || isOrphan) || !isNodePresent(state, knownRecord, now)) continue
    return isFormed ? 'formed' : 'datastore'
  }

  return seesIncompatibleFounder(state, now) ? 'blocked' : null
}

/** Machines that ignore each other's promises could form two clusters, so this node leaves bootstrap to the others. */
function seesIncompatibleFounder(state: NodeState, now: Millis): boolean {
  const { founders: allowedMembers } = state.settings

  for (const knownRecord of state.gossip.records.values()) {
    const { record } = knownRecord.signed
    const mayForm = record.founding && (allowedMembers === null || allowedMembers.includes(record.id))
    if (mayForm && !isCompatible(state, record) && isNodePresent(state, knownRecord, now)) return true
  }
  return false
}
