/**
 * Implements the quorum arithmetic of rule 6: muster takes a server down only if the others are a healthy majority of
 * both the plan's voters and the datastore's members.
 *
 * Example: of the servers a, b and c, c is unreachable. Then a must not reboot, because b alone is no majority of
 * three. But c may be removed, because a and b are a majority both of the three and of the remaining two.
 */

/** With fewer servers than this, restarting a server requires `--accept-downtime`. */
export const HIGH_AVAILABILITY_SERVERS_MIN = 3

export const isMajorityOf = (count: number, total: number): boolean => count * 2 > total

export const majorityOf = (total: number): number => Math.floor(total / 2) + 1

export const isMajority = <Id>(voters: readonly Id[], subset: ReadonlySet<Id>): boolean =>
  isMajorityOf(voters.filter((id) => subset.has(id)).length, voters.length)

export interface QuorumMember {
  readonly name: string
  readonly isHealthy: boolean
}

/** The voters of muster and of etcd. Each group must keep a healthy majority. A null group is not checked. */
export interface QuorumView {
  readonly voters: readonly QuorumMember[] | null
  readonly datastore: readonly QuorumMember[] | null
}

export interface QuorumShortfall {
  readonly group: 'servers' | 'members of the datastore'
  readonly healthyCount: number
  readonly totalCount: number
  readonly unhealthyNames: readonly string[]
}

/**
 * Returns which quorum would be lost if this server went down, or null. A permanent removal needs a healthy majority of
 * both the current and the remaining members.
 */
export function quorumShortfallWithout(
  name: string,
  view: QuorumView,
  isPermanent = false,
): QuorumShortfall | null {
  return (
    shortfallAmong('servers', name, view.voters, isPermanent) ??
    shortfallAmong('members of the datastore', name, view.datastore, isPermanent)
  )
}

function shortfallAmong(
  group: QuorumShortfall['group'],
  name: string,
  members: readonly QuorumMember[] | null,
  isPermanent: boolean,
): QuorumShortfall | null {
  if (members === null) return null

  const otherMembers = members.filter((member) => member.name !== name)
  const unhealthyNames = otherMembers.filter(({ isHealthy }) => !isHealthy).map((member) => member.name)
  const healthyCount = otherMembers.length - unhealthyNames.length
  const total = isPermanent ? otherMembers.length : members.length

  const canCommitRemoval =
    !isPermanent || isMajorityOf(members.filter(({ isHealthy }) => isHealthy).length, members.length)
  return canCommitRemoval && isMajorityOf(healthyCount, total)
    ? null
    : { group, healthyCount, totalCount: total, unhealthyNames }
}

export const tooFewServers = (serverCount: number, consequence: string): string | null =>
  serverCount < HIGH_AVAILABILITY_SERVERS_MIN
    ? `with ${serverCount} server${serverCount === 1 ? '' : 's'} ${consequence}`
    : null
