/** The planted bugs of the status report, which only the status oracle detects. */
import type { Mutant } from './mutant.ts'

export const statusMutants: readonly Mutant[] = [
  {
    name: 'status: a dead leader is kept under a new term’s number',
    schedule: 'replication-two-votes-in-a-term',
    file: 'consensus/election.ts',
    from: '  loseLeader(step)\n  becomeLeaderless(step, proven)\n',
    to: '  Object.assign(replication, { leaderTerm: proven })\n',
  },
  {
    name: 'status: ready without the mesh',
    file: 'rollouts/node-stage.ts',
    from: "  if (!state.mesh.up || !state.meshed) return 'meshing'\n",
    to: '',
  },
  {
    name: 'status: ready without the datastore',
    schedule: 'status-nobody-says-that-there-is-no-leader',
    file: 'datastore/distribution.ts',
    from: "return !isServer(plan, state.id) || (healthy && isMember)\n    case 'k3s'",
    to: "return !isServer(plan, state.id) || isMember\n    case 'k3s'",
  },
  {
    name: 'status: a plan under way is shown as the plan',
    schedule: 'replication-a-vote-goes-to-a-candidate-with-an-older-log',
    file: 'status/report.ts',
    from: '      planIndex: certified?.index ?? null,',
    to: '      planIndex: state.durable.voting.accepted?.index ?? certified?.index ?? null,',
  },
  {
    name: 'status: nobody says that there is no leader',
    file: 'status/problems.ts',
    from: 'now - leaderlessSince >= LEADERLESS_MS\n',
    to: 'now - leaderlessSince >= LEADERLESS_MS * 1e6\n',
  },
  {
    name: 'status: a missing leader is reported without a cause',
    schedule: 'status-ready-without-the-mesh',
    file: 'status/problems.ts',
    from: '  const unreachable = plan.voters.filter((id) => !isAlive(state, id, now)).map(nameOf)',
    to: '  const unreachable = plan.voters.filter((id) => !isAlive(state, id, now) && id === leader).map(nameOf)',
  },
  {
    name: 'status: nobody says that machines are missing',
    schedule: 'status-nobody-says-that-there-is-no-leader',
    file: 'status/problems.ts',
    from: '  if (lonely !== null) problems.push(lonely)\n',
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
    name: 'status: a key that the machine’s file lacks is encoded',
    file: 'kubernetes/settings.ts',
    from: 'encode(a[key] ?? null)',
    to: 'encode(a[key])',
  },
  {
    name: 'status: a node that was heard once is alive for ever',
    schedule: 'address-an-unreachable-holder-keeps-the-address',
    file: 'consensus/heartbeats.ts',
    from: 'return now - heard < peerTimeoutMs(state, id) ||',
    to: 'return heard >= 0 ||',
  },
]
