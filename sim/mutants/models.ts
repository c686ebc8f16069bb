/** Planted bugs for the exhaustive models. Each needs at most three machines, but few random seeds would expose it. */
import type { Mutant } from './mutant.ts'

/** Counts only the newest entry's voters in elections and commits, as in Raft's single-server changes. */
const NEW_MAJORITY = {
  file: 'plan/joint-config.ts',
  from: 'const voterSets = [outgoing, incoming]',
  to: 'const voterSets = [incoming]',
}

const NOTHING_FIRST = {
  file: 'consensus/roles.ts',
  from: "    queue: [{ kind: 'lead' }],\n",
  to: '    queue: [],\n',
}

export const modelMutants: readonly Mutant[] = [
  // Either safeguard alone is sufficient. With both removed, two leaders can commit different voter sets.
  { name: 'voters: joint consensus is disabled', ...NEW_MAJORITY },
  { name: 'voters: a new leader skips its no-op entry', ...NOTHING_FIRST },
  {
    name: 'voters: joint consensus is disabled, and a new leader skips its no-op entry',
    ...NOTHING_FIRST,
    also: NEW_MAJORITY,
  },
  {
    name: 'voters: an index that was withdrawn is used again',
    file: 'consensus/replication.ts',
    from: 'Math.max(committed.index, voting.accepted?.index ?? 0, leadership.withdrawnIndex) + 1',
    to: 'Math.max(committed.index, voting.accepted?.index ?? 0) + 1',
  },
  {
    name: 'voters: a new voter signs without adopting the leader’s term',
    file: 'consensus/replication.ts',
    from: "  if (state.replication.role === 'idle' && !catchUpTerm(step, from, message)) return\n",
    to: '',
    // A node also enters its leader's term when it starts to vote, which would mask this bug.
    also: {
      file: 'consensus/election.ts',
      from: '  if (replication.leaderTerm > state.durable.voting.term) enterTerm(step, replication.leaderTerm)\n',
      to: '',
    },
  },
]
