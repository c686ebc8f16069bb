/**
 * Chooses the format level that a node advertises in its record. Each release ignores peers that are two or more levels
 * above its own, so a node advertises a lower level while it has to work with such a release.
 */
import type { NodeId } from '../base/ids.ts'
import { levelOf, MAX_FORMAT_LEVEL } from '../base/levels.ts'
import type { NodeRecord } from '../base/record.ts'
import { memberOf, type Plan } from '../plan/plan.ts'

/** Whether a release with this format level ignores a peer that advertises this release's level. */
export const isFarBehind = (level: number): boolean => level + 1 < MAX_FORMAT_LEVEL

interface Peer {
  readonly record: NodeRecord
  readonly isPresent: boolean
}

export function advertisedLevel(self: NodeId, plan: Plan | undefined, peers: () => readonly Peer[]): number {
  if (!isFarBehind(levelOf(plan))) return MAX_FORMAT_LEVEL

  const isMember = (id: NodeId): boolean => plan !== undefined && memberOf(plan, id) !== undefined
  const usablePeers = peers().filter(({ record }) => record.id !== self && record.rules >= levelOf(plan))
  const memberLevels = usablePeers
    .filter(({ record }) => isMember(record.id))
    .map(({ record }) => record.rules)
  if (isMember(self)) return highestAcceptedBy(memberLevels)

  // A joining node knows only the genesis, which always has the lowest level. It therefore follows the members.
  const presentLevels = usablePeers.filter(({ isPresent }) => isPresent).map(({ record }) => record.rules)
  return Math.min(MAX_FORMAT_LEVEL, Math.max(highestAcceptedBy(presentLevels), ...memberLevels))
}

const highestAcceptedBy = (levels: readonly number[]): number =>
  Math.min(MAX_FORMAT_LEVEL, ...levels.map((level) => level + 1))
