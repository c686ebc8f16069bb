/**
 * Counts votes for a leader, an entry of the plan, or a permit, by joint consensus (§4.3 of Ongaro's thesis):
 * while the voters change, those before and those after must each agree by a majority. Why: docs/protocol.md,
 * "When the voters change".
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

/** Nodes, or a map of their signatures. */
type Sayers = Pick<ReadonlySet<NodeId>, 'has'>

const NOBODY: Sayers = new Set()

export type VoteOutcome = 'won' | 'lost' | 'open'

export function voteOutcome(
  { outgoing, incoming }: JointConfig,
  yes: Sayers,
  no: Sayers = NOBODY,
): VoteOutcome {
  const sets = [outgoing, incoming]
  const isMajority = (test: (id: NodeId) => boolean): boolean =>
    sets.every((voters) => isMajorityOf(voters.filter(test).length, voters.length))
  if (isMajority((id) => yes.has(id))) return 'won'
  return isMajority((id) => !no.has(id)) ? 'open' : 'lost'
}
