/** Pure predicates on the status of all hosts, such as formed, meshed and ready. */
import type { StatusDocument, StatusNode } from '../../src/core/status/status.ts'

/** The status by host number. Unreachable hosts are omitted. */
export type LabView = ReadonlyMap<number, StatusDocument>

const all = (view: LabView, hosts: number, test: (status: StatusDocument) => boolean): boolean =>
  view.size >= hosts && [...view.values()].every(test)

export function hasContact(view: LabView): boolean {
  return [...view.values()].some((status) => status.nodes.some((node) => node.id !== status.self.id))
}

/** Lists the distinct cluster IDs. More than one violates rule 1. */
export function geneses(view: LabView): string[] {
  return [...new Set([...view.values()].flatMap((status) => status.cluster.id ?? []))]
}

export function isFormed(view: LabView, hosts: number): boolean {
  return all(view, hosts, (status) => status.cluster.id !== null) && geneses(view).length === 1
}

/** All hosts are in the plan with an address, and have a path to all others. */
export function isMeshed(view: LabView, hosts: number): boolean {
  return all(view, hosts, (status) => {
    const members = status.nodes.filter((node) => node.address !== null)
    return (
      status.self.address !== null &&
      members.length >= hosts &&
      status.self.stage !== 'meshing' &&
      members.every((node) => node.path !== 'none')
    )
  })
}

/** Returns the ID of the leader that all hosts report, or null if they disagree or have no leader. */
export function commonLeader(view: LabView): string | null {
  const leaders = new Set([...view.values()].map((status) => status.cluster.leader))
  const [leader] = leaders
  return leaders.size === 1 && leader !== undefined ? leader : null
}

/** Every server reports a healthy datastore in which all servers vote. */
export function isDistributed(view: LabView, hosts: number): boolean {
  return all(view, hosts, ({ distribution, nodes }) => {
    if (distribution.kind === 'none') return true
    const servers = nodes.filter((node) => node.role === 'server').length
    const voters = distribution.members.filter((member) => member.voter && member.healthy).length
    return distribution.healthy && servers > 0 && voters === servers
  })
}

/** Whether a host still holds the disruption lock for starting its datastore, which briefly outlasts readiness. */
function isUnrecorded(view: LabView, { act }: StatusDocument): boolean {
  if (act === null || !['initialise', 'join', 'reset'].includes(act.kind)) return false
  return [...view.values()].some(({ self }) => self.name === act.node)
}

export function isReady(view: LabView, hosts: number): boolean {
  const isDone = (status: StatusDocument) => status.self.stage === 'ready' && !isUnrecorded(view, status)
  return all(view, hosts, isDone) && commonLeader(view) !== null
}

/** Returns the leader's host number. */
export function leaderHost(view: LabView): number | null {
  const leader = commonLeader(view)
  for (const [index, status] of view) if (status.self.id === leader) return index
  return null
}

export function nodeOf(status: StatusDocument, id: string): StatusNode | undefined {
  return status.nodes.find((node) => node.id === id)
}

/** Returns the entry for machine `to` in the status of machine `from`. */
export function pathBetween(view: LabView, from: number, to: number): StatusNode | undefined {
  const [status, other] = [view.get(from), view.get(to)]
  return status === undefined || other === undefined ? undefined : nodeOf(status, other.self.id)
}
