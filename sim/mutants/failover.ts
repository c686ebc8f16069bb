/** The planted bugs of giving machines up: rule 14. */
import type { Mutant } from './mutant.ts'

const file = 'failover/lost-machines.ts'

export const failoverMutants: readonly Mutant[] = [
  {
    plays: 'failover',
    name: 'failover: a silent daemon is enough',
    file: 'failover/witness.ts',
    from: 'const unreachable = unanswered.filter(',
    to: 'const unreachable = probing.request.nodes.filter(',
  },
  {
    plays: 'failover',
    name: 'failover: the leader needs no other witness',
    file,
    from: " || voteOutcome(jointConfigOf(state), agreeing) !== 'won'",
    to: '',
  },
  {
    plays: 'failover',
    name: 'failover: a witness does not listen for the daemon',
    file: 'failover/witness.ts',
    from: 'unanswered.filter((id) => !isHeardSince(state, id, at))',
    to: 'unanswered',
  },
  {
    plays: 'failover',
    name: 'failover: a voter without a mesh is a witness',
    file: 'failover/witness.ts',
    from: '!isVoter(state) || !state.mesh.up',
    to: '!isVoter(state)',
    also: { from: 'PROBE_ROUND_MS || !state.mesh.up', to: 'PROBE_ROUND_MS' },
  },
  {
    plays: 'failover',
    name: 'failover: most machines are given up at once',
    file,
    from: 'return 2 * answering.length >= counted.length',
    to: 'return answering.length > 0',
  },
  {
    plays: 'failover',
    name: 'failover: nobody waits for the setting',
    file,
    from: 'since + Math.max(waitMs(state), peerTimeoutMs(state, id))',
    to: 'since + peerTimeoutMs(state, id)',
  },
  {
    plays: 'failover',
    name: 'failover: it cannot be switched off',
    file,
    from: '.failoverAfterMs ?? 0',
    to: '.failoverAfterMs || 6_000',
  },
]
