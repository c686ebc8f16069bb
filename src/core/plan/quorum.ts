/**
 * Implements the quorum arithmetic of rule 6: muster takes a server down only if the others are a healthy majority of
 * both the plan's voters and the datastore's members.
 *
 * Example: of the servers a, b and c, c is unreachable. Then a must not reboot, because b alone is no majority of
 * three. But c may be removed, because a and b are a majority both of the three and of the remaining two.
 */

/** With fewer servers than this, restarting a server requires `--accept-downtime`. */
export const LEAST_SERVERS = 3

export const isMajorityOf = (some: number, all: number): boolean => some * 2 > all

export const majorityOf = (all: number): number => Math.floor(all / 2) + 1

export const isMajority = <Id>(all: readonly Id[], some: ReadonlySet<Id>): boolean =>
  isMajorityOf(all.filter((id) => some.has(id)).length, all.length)

export interface QuorumMember {
  readonly name: string
  readonly isWell: boolean
}

/** The voters of muster and of etcd. Each group must keep a healthy majority. A null group is not checked. */
export interface QuorumView {
  readonly voters: readonly QuorumMember[] | null
  readonly datastore: readonly QuorumMember[] | null
}

export interface QuorumLack {
  readonly among: 'servers' | 'members of the datastore'
  readonly well: number
  readonly all: number
  readonly unwell: readonly string[]
}

/**
 * Returns which quorum would be lost if this server went down, or null. A permanent removal needs a healthy majority of
 * both the current and the remaining members.
 */
export function quorumLackWithout(name: string, view: QuorumView, isPermanent = false): QuorumLack | null {
  return (
    lackAmong('servers', name, view.voters, isPermanent) ??
    lackAmong('members of the datastore', name, view.datastore, isPermanent)
  )
}

function lackAmong(
  among: QuorumLack['among'],
  name: string,
  members: readonly QuorumMember[] | null,
  isPermanent: boolean,
): QuorumLack | null {
  if (members === null) return null
  const others = members.filter((member) => member.name !== name)
  const unwell = others.filter(({ isWell }) => !isWell).map((member) => member.name)
  const well = others.length - unwell.length
  const all = isPermanent ? others.length : members.length
  const isDecided =
    !isPermanent || isMajorityOf(members.filter(({ isWell }) => isWell).length, members.length)
  return isDecided && isMajorityOf(well, all) ? null : { among, well, all, unwell }
}

export const tooFewServers = (servers: number, consequence: string): string | null =>
  servers < LEAST_SERVERS ? `with ${servers} server${servers === 1 ? '' : 's'} ${consequence}` : null
