/** The planted bugs of failover: rule 14. */
import type { Mutant } from './mutant.ts'

const file = 'failover/lost-machines.ts'

export const failoverMutants: readonly Mutant[] = [
  {
    seedKind: 'failover',
    name: 'failover: a machine is marked as failed although it answers probes',
    file: 'failover/witness.ts',
    from: 'const unreachable = unanswered.filter(',
    to: 'const unreachable = probing.request.nodes.filter(',
  },
  {
    seedKind: 'failover',
    name: 'failover: the leader needs no other witness',
    file,
    from: " && voteOutcome(jointConfigOf(state), agreeingVoters) === 'won'",
    to: '',
  },
  {
    seedKind: 'failover',
    name: 'failover: a witness ignores messages from the suspected machine',
    file: 'failover/witness.ts',
    from: 'unanswered.filter((id) => !isSeenSince(state, id, at))',
    to: 'unanswered',
  },
  {
    seedKind: 'failover',
    name: 'failover: a voter without a mesh is a witness',
    file: 'failover/witness.ts',
    from: '!isVoter(state) || !state.mesh.up',
    to: '!isVoter(state)',
    also: { from: 'KUBELET_PROBE_INTERVAL_MS || !state.mesh.up', to: 'KUBELET_PROBE_INTERVAL_MS' },
  },
  {
    seedKind: 'failover',
    name: 'failover: most machines are marked as failed at once',
    file,
    from: '2 * respondingMembers.length < countedMembers.length',
    to: 'respondingMembers.length === 0',
  },
  {
    seedKind: 'failover',
    name: 'failover: probes from during a partition count',
    file,
    from: '      if (now >= suspect.since + KUBELET_PROBE_TIMEOUT_MS) suspect.heldBackAt = now\n',
    to: '',
  },
  {
    seedKind: 'failover',
    name: 'failover: a witness does not ping the suspected machine',
    schedule: 'failover-a-witness-ignores-messages-from-the-suspected-machine',
    file: 'failover/witness.ts',
    from: '  ping(step, nodes)\n',
    to: '',
  },
  {
    seedKind: 'failover',
    name: 'failover: the configured delay is ignored',
    file,
    from: 'since + Math.max(failoverDelayMs(state), peerTimeoutMs(state, id))',
    to: 'since + peerTimeoutMs(state, id)',
  },
  {
    seedKind: 'failover',
    name: 'failover: disabling failover has no effect',
    file,
    from: '.failoverAfterMs ?? 0',
    to: '.failoverAfterMs || 6_000',
  },
]
