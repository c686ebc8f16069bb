/**
 * Decides which muster releases can work together: this one, the previous and the next, if they support the cluster's
 * format level. Any other release may interpret consensus messages differently, so it is only allowed to discover the
 * cluster, which stops it from forming a second cluster.
 */
import type { Millis, NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { levelOf, MAX_FORMAT_LEVEL } from '../base/levels.ts'
import type { HostProblem } from '../base/problem.ts'
import type { Message } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { presentRecords, recordOf } from './gossip.ts'

const DISCOVERY_MESSAGES: ReadonlySet<Message['kind']> = new Set([
  'digest',
  'summary',
  'inventory',
  'records',
  'genesis.pull',
  'genesis.share',
  // Answer the queries of `muster recover` even from an incompatible muster release. Otherwise the recovery would treat
  // this machine as lost.
  'survey',
])

/** The oldest supported format level (0.2.0). When you raise it, test/architecture lists the obsolete code. */
export const OLDEST_FORMAT_LEVEL = 15

const isCompatible = (level: number): boolean => level >= OLDEST_FORMAT_LEVEL && level <= MAX_FORMAT_LEVEL + 1

const clusterLevel = ({ durable }: NodeState): number => levelOf(durable.certified?.plan)

/** Returns the highest format level that a peer supports, or the cluster's level if the peer has not advertised one. */
export const levelOfPeer = (state: NodeState, id: NodeId): number =>
  recordOf(state, id)?.rules ?? clusterLevel(state)

export const isBelowLevel = (state: NodeState, id: NodeId): boolean =>
  levelOfPeer(state, id) < clusterLevel(state)

export const isCompatibleMessage = (state: NodeState, from: NodeId, { kind }: Message): boolean =>
  DISCOVERY_MESSAGES.has(kind) || (isCompatible(levelOfPeer(state, from)) && !isBelowLevel(state, from))

/** Reports machines that are compatible with this release, but too old for the cluster's format level. */
export function levelProblems(state: NodeState, now: Millis): HostProblem[] {
  const names = presentRecords(state, now)
    .filter(({ id, rules }) => isCompatible(rules) && isBelowLevel(state, id))
    .map(({ claim }) => claim.name)
  if (names.length === 0) return []
  return [
    {
      code: 'release.below-level',
      message: `muster on ${joinNames(names)} is too old for this cluster’s format level ${clusterLevel(state)}, and cannot take part in the cluster`,
      hint: 'update muster there, or boot the OS image with the newer muster; the machine then rejoins automatically',
    },
  ]
}

export function releaseProblems(state: NodeState, now: Millis): HostProblem[] {
  const incompatibleRecords = presentRecords(state, now).filter(({ rules }) => !isCompatible(rules))

  const buildVersionProblems = (isOlder: boolean, where: string): HostProblem[] => {
    const names = incompatibleRecords
      .filter(({ rules }) => rules < MAX_FORMAT_LEVEL === isOlder)
      .map(({ claim }) => claim.name)
    if (names.length === 0) return []
    return [
      {
        code: isOlder ? 'release.too-old' : 'release.too-new',
        message: `muster on ${joinNames(names)} is too ${isOlder ? 'old' : 'new'} to work with this release`,
        hint: `update muster ${where}; until then everything keeps running, but the two releases cannot agree on cluster changes`,
      },
    ]
  }

  return [...buildVersionProblems(true, 'there'), ...buildVersionProblems(false, 'here')]
}
