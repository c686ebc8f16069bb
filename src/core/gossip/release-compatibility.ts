/**
 * Which releases work together: this one, the one before it and the next. Others are only shown the
 * cluster, so that they found no second one: a vote, a permit or a cause may mean something else there.
 */
import type { Millis, NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import type { HostProblem } from '../base/problem.ts'
import { RELEASE } from '../base/record.ts'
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
])

/** That of 0.1.0. When you raise it, test/house lists the code that can go. */
export const OLDEST = 14

const isCompatible = (release: number): boolean => release >= OLDEST && release <= RELEASE + 1

/** Until a sender's release is known, it is trusted. */
export const isCompatibleMessage = (state: NodeState, from: NodeId, { kind }: Message): boolean =>
  SHOW_A_CLUSTER.has(kind) || isCompatible(recordOf(state, from)?.rules ?? RELEASE)

export function releaseProblems(state: NodeState, now: Millis): HostProblem[] {
  const others = presentRecords(state, now).filter(({ rules }) => !isCompatible(rules))
  const problemOf = (isOlder: boolean, where: string): HostProblem[] => {
    const names = others.filter(({ rules }) => rules < RELEASE === isOlder).map(({ claim }) => claim.name)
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
