/**
 * Counts votes by joint consensus (§4.3 of Ongaro's thesis): while the voters change, a majority of both the old and
 * the new voters must agree. docs/protocol.md explains why.
 */
import type { NodeId } from '../base/ids.ts'
import { isMajorityOf } from './quorum.ts'

export interface JointConfig {
  readonly outgoing: readonly NodeId[]
  readonly incoming: readonly NodeId[]
}

export const simpleConfig = (voters: readonly NodeId[]): JointConfig => ({
  outgoing: voters,
  incoming: voters,
})

export const everyVoter = ({ outgoing, incoming }: JointConfig): readonly NodeId[] =>
  outgoing === incoming ? outgoing : [...new Set([...outgoing, ...incoming])]

/** The nodes that voted, as a set or as a map from node to signature. */
type Votes = Pick<ReadonlySet<NodeId>, 'has'>

const NO_VOTES: Votes = new Set()

export type VoteOutcome = 'won' | 'lost' | 'open'

export function voteOutcome(
  { outgoing, incoming }: JointConfig,
  granted: Votes,
  rejected: Votes = NO_VOTES,
): VoteOutcome {
  const voterSets = [outgoing, incoming]

  const isMajority = (isCounted: (id: NodeId) => boolean): boolean =>
    voterSets.every((voters) => isMajorityOf(voters.filter(isCounted).length, voters.length))

  if (isMajority((id) => granted.has(id))) return 'won'
  return isMajority((id) => !rejected.has(id)) ? 'open' : 'lost'
}
