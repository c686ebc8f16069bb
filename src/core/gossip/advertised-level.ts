/**
 * Chooses the format level that a node advertises in its gossip record. This is normally the highest level that the
 * node supports. However, each release ignores peers whose level is two or more above its own. While a node has to work
 * with such an older release, it therefore advertises a lower level.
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

/** Returns the highest level to advertise that peers with these levels (`rules` in their records) do not ignore. */
const highestAcceptedBy = (levels: readonly number[]): number =>
  Math.min(MAX_FORMAT_LEVEL, ...levels.map((level) => level + 1))
