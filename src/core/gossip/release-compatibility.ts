/**
 * Which releases work together: this one, the one before it and the next, if they know the cluster's
 * format level. Others are only shown the cluster,
 * so that they found no second one: a vote, a permit or a cause may mean something else there.
 */
import type { Millis, NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { LEVEL, levelOf } from '../base/levels.ts'
import type { HostProblem } from '../base/problem.ts'
import type { Message } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { presentRecords, recordOf } from './gossip.ts'

const SHOW_A_CLUSTER: ReadonlySet<Message['kind']> = new Set([
  'digest',
  'summary',
  'inventory',
  'records',
  'genesis.pull',
  'genesis.share',
  // Without an answer, `muster recover` there would take this machine for lost.
  'survey',
])

/** That of 0.2.0. When you raise it, test/architecture lists the code that can go. */
export const OLDEST = 15

const isCompatible = (release: number): boolean => release >= OLDEST && release <= LEVEL + 1

const clusterLevel = ({ durable }: NodeState): number => levelOf(durable.certified?.plan)

/** The highest level that a machine knows. Until its record is here, it is taken to know just the cluster's. */
export const levelOfPeer = (state: NodeState, id: NodeId): number =>
  recordOf(state, id)?.rules ?? clusterLevel(state)

export const isBelowLevel = (state: NodeState, id: NodeId): boolean =>
  levelOfPeer(state, id) < clusterLevel(state)

export const isCompatibleMessage = (state: NodeState, from: NodeId, { kind }: Message): boolean =>
  SHOW_A_CLUSTER.has(kind) || (isCompatible(levelOfPeer(state, from)) && !isBelowLevel(state, from))

/** Names the machines that would work with this release, but cannot read the plan. */
export function levelProblems(state: NodeState, now: Millis): HostProblem[] {
  const names = presentRecords(state, now)
    .filter(({ id, rules }) => isCompatible(rules) && isBelowLevel(state, id))
    .map(({ claim }) => claim.name)
  if (names.length === 0) return []
  return [
    {
      code: 'release.below-level',
      severity: 'warning',
      message: `muster on ${joinNames(names)} is too old for this cluster’s format level ${clusterLevel(state)}, and takes no part`,
      hint: 'update muster there, or boot the system that has the newer one; the machine then takes part by itself',
    },
  ]
}

export function releaseProblems(state: NodeState, now: Millis): HostProblem[] {
  const others = presentRecords(state, now).filter(({ rules }) => !isCompatible(rules))
  const problemOf = (isOlder: boolean, where: string): HostProblem[] => {
    const names = others.filter(({ rules }) => rules < LEVEL === isOlder).map(({ claim }) => claim.name)
    if (names.length === 0) return []
    return [
      {
        code: isOlder ? 'release.too-old' : 'release.too-new',
        severity: 'error',
        message: `muster on ${joinNames(names)} is too ${isOlder ? 'old' : 'new'} to work with this release`,
        hint: `update muster ${where}; until then everything keeps running, but the two releases decide nothing together`,
      },
    ]
  }
  return [...problemOf(true, 'there'), ...problemOf(false, 'here')]
}
