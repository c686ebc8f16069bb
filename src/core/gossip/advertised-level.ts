/**
 * Chooses the format level that a node advertises in its record. muster 0.2.0 ignores peers above level 16, so a node
 * advertises only that level while it has to work with 0.2.0. @until 15
 */
import type { NodeId } from '../base/ids.ts'
import { FIRST_LEVEL, LEVEL, levelOf } from '../base/levels.ts'
import type { NodeRecord } from '../base/record.ts'
import { memberOf, type Plan } from '../plan/plan.ts'

const HIGHEST_FOR_OLDEST = FIRST_LEVEL + 1

interface Peer {
  readonly record: NodeRecord
  readonly isPresent: boolean
}

export function advertisedLevel(self: NodeId, plan: Plan | undefined, peers: () => readonly Peer[]): number {
  if (levelOf(plan) > FIRST_LEVEL) return LEVEL
  const isMember = (id: NodeId): boolean => plan !== undefined && memberOf(plan, id) !== undefined
  const all = peers()
  const oldest = all.filter(({ record }) => record.rules <= FIRST_LEVEL)
  if (isMember(self)) return oldest.some(({ record }) => isMember(record.id)) ? HIGHEST_FOR_OLDEST : LEVEL
  // A joining node knows only the genesis, which always has the lowest level. It therefore follows the members.
  const hasMovedOn = all.some(({ record }) => isMember(record.id) && record.rules > HIGHEST_FOR_OLDEST)
  return !hasMovedOn && oldest.some(({ isPresent }) => isPresent) ? HIGHEST_FOR_OLDEST : LEVEL
}
