/** The planted bugs of the status report, which only the status oracle detects. */
import type { Mutant } from './mutant.ts'

export const statusMutants: readonly Mutant[] = [
  {
    name: 'status: a dead leader is shown as the leader of a new term',
    schedule: 'replication-two-votes-in-a-term',
    file: 'consensus/election.ts',
    from: '  loseLeader(step)\n  becomeLeaderless(step, provenTerm)\n',
    to: '  Object.assign(replication, { leaderTerm: provenTerm })\n',
  },
  {
    name: 'status: ready without the mesh',
    file: 'rollouts/node-stage.ts',
    from: "  if (!state.mesh.up || !state.meshed) return 'meshing'\n",
    to: '',
  },
  {
    name: 'status: ready without the datastore',
    schedule: 'status-a-missing-leader-is-not-reported',
    file: 'datastore/distribution.ts',
    from: "return !isServer(plan, state.id) || (healthy && isMember)\n    case 'k3s'",
    to: "return !isServer(plan, state.id) || isMember\n    case 'k3s'",
  },
  {
    name: 'status: an uncommitted plan is shown as current',
    schedule: 'replication-a-vote-goes-to-a-candidate-with-an-older-log',
    file: 'status/report.ts',
    from: '      planIndex: committed?.index ?? null,',
    to: '      planIndex: state.durable.voting.accepted?.index ?? committed?.index ?? null,',
  },
  {
    name: 'status: a missing leader is not reported',
    file: 'status/problems.ts',
    from: 'now - leaderlessSince >= LEADERLESS_GRACE_MS\n',
    to: 'now - leaderlessSince >= LEADERLESS_GRACE_MS * 1e6\n',
  },
  {
    name: 'status: a missing leader is reported without a cause',
    schedule: 'status-ready-without-the-mesh',
    file: 'status/problems.ts',
    from: '  const unreachable = plan.voters.filter((id) => !isAlive(state, id, now)).map(nameOf)',
    to: '  const unreachable = plan.voters.filter((id) => !isAlive(state, id, now) && id === state.replication.leader).map(nameOf)',
  },
  {
    name: 'status: missing machines are not reported',
    schedule: 'status-a-missing-leader-is-not-reported',
    file: 'status/problems.ts',
    from: '  if (longWait !== null) problems.push(longWait)\n',
    to: '',
  },
  {
    name: 'status: the cause of a mesh failure is not reported',
    schedule: 'status-ready-without-the-mesh',
    file: 'status/problems.ts',
    from: '[...mesh.problems, ...distribution.problems]',
    to: '[...distribution.problems]',
  },
  {
    name: 'status: comparing settings encodes an undefined value',
    file: 'kubernetes/settings.ts',
    from: 'encode(a[key] ?? null)',
    to: 'encode(a[key])',
  },
  {
    name: 'status: an unreachable node never times out',
    schedule: 'address-an-unreachable-holder-keeps-the-address',
    file: 'consensus/heartbeats.ts',
    from: 'now - lastSeenAt < peerTimeoutMs(state, id) ||',
    to: 'lastSeenAt >= 0 ||',
  },
]
