/**
 * Decides which muster releases can work together: this one, the previous and the next, if they support the cluster's
 * format level. Any other release may interpret consensus messages differently, so it is only allowed to discover the
 * cluster, which stops it from forming a second cluster.
 */
import type { Millis, NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import {
  BASE_FORMAT_LEVEL,
  isUnsupportedRelease,
  levelOf,
  MAX_FORMAT_LEVEL,
  OLDEST_RELEASE,
} from '../base/levels.ts'
import type { HostProblem } from '../base/problem.ts'
import type { NodeRecord } from '../base/record.ts'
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

export const isTooOld = ({ durable }: NodeState, { version, rules }: NodeRecord): boolean =>
  isUnsupportedRelease(version) || rules < Math.max(BASE_FORMAT_LEVEL, levelOf(durable.certified?.plan))

const isTooNew = ({ rules }: NodeRecord): boolean => rules > MAX_FORMAT_LEVEL + 1

export const isCompatible = (state: NodeState, record: NodeRecord): boolean =>
  !isTooOld(state, record) && !isTooNew(record)

/** A peer sends its record first when it connects, so a peer without a record is not presumed to be incompatible. */
export function isCompatibleMessage(state: NodeState, from: NodeId, { kind }: Message): boolean {
  const record = recordOf(state, from)
  return DISCOVERY_MESSAGES.has(kind) || record === undefined || isCompatible(state, record)
}

/** The upgrade step for a machine whose release is too old. */
export const updateHint = (where: string): string =>
  `update muster on ${where} to ${OLDEST_RELEASE} or later, or boot an OS image with such a release; the machine then rejoins automatically`

export function releaseProblems(state: NodeState, now: Millis): HostProblem[] {
  const records = presentRecords(state, now)
  const olderNames = records.filter((record) => isTooOld(state, record)).map(({ claim }) => claim.name)
  const newerNames = records.filter(isTooNew).map(({ claim }) => claim.name)
  const problems: HostProblem[] = []

  if (olderNames.length > 0) {
    problems.push({
      code: 'release.too-old',
      message: `muster on ${joinNames(olderNames)} is too old to work with this release`,
      hint: updateHint(joinNames(olderNames)),
    })
  }
  if (newerNames.length > 0) {
    problems.push({
      code: 'release.too-new',
      message: `muster on ${joinNames(newerNames)} is too new to work with this release`,
      hint: 'update muster here; until then everything keeps running, but the two releases cannot agree on cluster changes',
    })
  }
  return problems
}
