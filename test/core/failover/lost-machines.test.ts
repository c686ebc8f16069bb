/** Tests the leader's part of rule 14 with `failover_after: 20s`. The simulator tests cover whole clusters. */
import { describe, expect, test } from 'vitest'
import { millis, type NodeId } from '../../../src/core/base/ids.ts'
import {
  FAILOVER_END_AFTER_MS,
  FAILOVER_FORGET_AFTER_MS,
  KUBELET_PROBE_TTL_MS,
  PROBED_MACHINES_MAX,
} from '../../../src/core/base/timing.ts'
import {
  failoverDeadlines,
  handleProbeAnswer,
  recordLostDirectPaths,
  tickFailover,
} from '../../../src/core/failover/lost-machines.ts'
import { handleProbe, handleProbeResult } from '../../../src/core/failover/witness.ts'
import type { ObservedMeshState } from '../../../src/core/plan/specs.ts'
import type { MessageOf } from '../../../src/core/protocol.ts'
import { type Actor, patchPlan, planIn } from '../harness.ts'
import { agent, agents, alone, leader, second, third } from './harness.ts'

const { plan } = planIn(leader)
const memberOf = ({ id }: Actor) => plan.members.find((each) => each.id === id) ?? expect.fail('no member')

/** Makes these machines unreachable. All others keep sending heartbeats, and voters reply to probes immediately. */
function leaderWithout(...dead: Actor[]) {
  const node = alone(leader)
  const { state, step, effects } = node
  const unanswered = new Set(dead.map(({ id }) => id))
  const witnesses = new Set([leader, second])
  const rounds: MessageOf<'probe'>[] = []
  for (const id of unanswered) state.lastSeen.set(id, step().now)
  const answer = (from: Actor, changes: Partial<MessageOf<'probe.answer'>> = {}): void => {
    const { run, asked, nodes } = rounds.at(-1) ?? expect.fail('nobody was asked')
    handleProbeAnswer(step(), from.id, { kind: 'probe.answer', run, asked, unreachable: nodes, ...changes })
  }
  const probe = (request: MessageOf<'probe'>): void => {
    rounds.push(request)
    if (witnesses.has(second)) answer(second)
    if (!witnesses.has(leader)) return
    handleProbe(step(), leader.id, request)
    handleProbeResult(step(), { kind: 'probed', at: step().now, unanswered: request.nodes })
  }
  const orders = () => effects.flatMap((each) => (each.kind === 'failover' ? each.spec : []))
  return {
    ...{ ...node, unanswered, witnesses, rounds, answer, orders },
    /** Advances time, and returns how many machines are to be marked as failed in Kubernetes. */
    after(ms: number, isBehind = false): number {
      for (let left = ms; left > 0; left -= 100) {
        const { now } = step(100)
        for (const { id } of plan.members)
          if (!unanswered.has(id) && id !== leader.id) state.lastSeen.set(id, now)
        tickFailover({ ...step(), isBehind }, probe)
      }
      return orders().at(-1)?.lost.length ?? 0
    },
    path(path: ObservedMeshState['peers'][number]['path'] | null): void {
      const others = state.mesh.peers.filter(({ id }) => id !== agent.id)
      const facts = { ...state.mesh, peers: path === null ? others : [...others, { id: agent.id, path }] }
      recordLostDirectPaths(step(), facts)
      state.mesh = facts
    },
    failingRequests: ({ id }: Actor, ms: number) =>
      state.downtime.members.set(id, { since: millis(step().now - ms), seq: 0 }),
  }
}

test('the leader runs its failover check only every four seconds while all machines are reachable', () => {
  const node = leaderWithout()
  node.after(60_000)
  const checkTimes = new Set<number>()
  for (let i = 0; i < 16; i++) {
    node.after(500)
    checkTimes.add(node.state.failover.checkAt)
  }
  expect(checkTimes.size).toBeLessThanOrEqual(3)
})

describe('an unreachable machine', () => {
  test('is failed over by the leader once it has been unreachable for `failover_after`', () => {
    const node = leaderWithout(agent)
    node.after(19_900)
    expect(node.effects).toEqual([])
    expect(node.after(100)).toBe(1)
    node.after(2_000)
    // The order is repeated twice a second, and once more when the probe's time is up.
    expect(node.orders()).toHaveLength(6)
    node.unanswered.clear()
    expect(node.after(500)).toBe(0)
    expect(node.effects.filter(({ kind }) => kind === 'log')).toMatchObject([{ event: 'failover.begun' }])
  })

  test('is probed every three seconds by the servers, but only once by the agents', () => {
    const node = leaderWithout(agent)
    node.after(27_000)
    expect([node.rounds.length, node.sentTo(agents[1].id).length]).toEqual([3, 1])
  })

  test('is not failed over during its grace period for reconnecting, or while the leader has a backlog of incoming messages', () => {
    expect(leaderWithout(agent).after(30_000, true)).toBe(0)
    const node = leaderWithout(agent)
    node.state.heartbeats.reconnectDeadlines.set(agent.id, millis(node.step().now + 30_000))
    expect([node.after(29_000), node.after(2_000)]).toEqual([0, 1])
  })

  test('is left to Kubernetes’ own pod eviction, instead of muster’s failover, once it has been unreachable for eight minutes', () => {
    const node = leaderWithout(agent)
    node.failingRequests(agent, FAILOVER_END_AFTER_MS - 25_000)
    expect([node.after(24_000), node.after(2_000)]).toEqual([1, 0])
  })

  test('is marked as failed only after a full minute if the leader had been connected to it through a relay', () => {
    const node = leaderWithout()
    node.path('relayed')
    node.after(1_000)
    node.unanswered.add(agent.id)
    node.path('relayed')
    expect([node.after(59_000), node.after(1_000)]).toEqual([0, 1])
  })

  test('is failed over without the extra delay for relayed connections if its last working connection was direct', () => {
    const node = leaderWithout(agent)
    node.path('relayed')
    expect(node.after(20_000)).toBe(1)
    node.path(null)
    expect(node.state.failover.directUntil.size).toBe(0)
  })
})

describe('servers’ reports that a machine is unreachable', () => {
  /** The agent is unreachable from the leader, which waits for a second voter to confirm that. */
  function awaitingConfirmation() {
    const node = leaderWithout(agent)
    node.witnesses.delete(second)
    expect(node.after(20_500)).toBe(0)
    return node
  }

  test('trigger failover only if they form a majority that includes the leader', () => {
    const node = leaderWithout(agent)
    node.witnesses.delete(leader)
    node.after(20_500)
    node.answer(third)
    expect(node.after(500)).toBe(0)
  })

  test('count towards failover only if they answer the leader’s most recent request to probe that machine', () => {
    const node = awaitingConfirmation()
    node.answer(second, { run: second.state.session })
    node.answer(second, { asked: node.step().now })
    node.answer(second, { unreachable: null })
    expect(node.after(500)).toBe(0)
  })

  test('stop counting towards failover when they expire, or when the reporting server reaches the machine again', () => {
    const node = awaitingConfirmation()
    node.answer(second)
    expect([node.after(500), node.after(KUBELET_PROBE_TTL_MS)]).toEqual([1, 0])
    node.answer(second)
    expect(node.after(100)).toBe(1)
    node.answer(second, { unreachable: [] })
    expect(node.after(100)).toBe(0)
  })

  test('do not count towards failover if they answer a probe request from before the machine’s outage', () => {
    const node = leaderWithout(agent)
    node.after(1_000)
    node.unanswered.add(agents[1].id)
    node.after(20_500)
    for (const voter of [leader, second]) node.answer(voter, { unreachable: [...node.unanswered] })
    expect([node.after(500), node.after(2_000)]).toEqual([1, 2])
  })
})

describe('the rule that failover needs at least half of the machines to be reachable', () => {
  test('counts the leader among the reachable machines', () => {
    expect([leaderWithout(...agents.slice(1)).after(21_000), leaderWithout(...agents).after(21_000)]).toEqual(
      [3, 0],
    )
  })

  test('requires a new probe after a partition heals, so that the last machines to reconnect keep their pods', () => {
    const node = leaderWithout(...agents)
    node.after(24_000)
    node.unanswered.delete(agent.id)
    expect([node.after(1_000), node.after(2_000)]).toEqual([0, 3])
  })

  test('ignores machines that have already been down for ten minutes', () => {
    const node = leaderWithout(...agents)
    node.failingRequests(agent, FAILOVER_FORGET_AFTER_MS)
    expect(node.after(21_000)).toBe(3)
  })

  test('also applies to a machine that was failed over earlier, came back and went down again', () => {
    const node = leaderWithout(agent)
    expect(node.after(21_000)).toBe(1)
    node.unanswered.clear()
    node.after(100, true)
    for (const { id } of agents) node.unanswered.add(id)
    node.after(30_000, true)
    expect(node.after(1_000)).toBe(0)
  })
})

test('a new leader fails over the unreachable previous leader sooner than other unreachable machines, whose timeouts restart at the election', () => {
  const node = leaderWithout(third, agent)
  const { replication } = node.state
  const leadership = replication.leadership ?? expect.fail('it leads')
  for (const followed of [third.id, null]) {
    Object.assign(replication, { leader: followed, leadership: null })
    node.after(5_000)
  }
  Object.assign(replication, { leader: leader.id, leadership: { ...leadership, since: node.step().now } })
  expect([node.after(11_000), node.after(13_000)]).toEqual([1, 2])
})

test.each<[string, (actor: Actor) => unknown]>([
  ['has lost leadership', ({ state }) => Object.assign(state.replication, { leadership: null })],
  ['is found to be a clone', ({ state }) => Object.assign(state, { blocked: { code: 'node.cloned' } })],
  ['is shutting down', ({ state }) => Object.assign(state, { shutdown: 'going' })],
  [
    'finds that failover is now disabled',
    (actor) => patchPlan(actor, { settings: { ...plan.settings, failoverAfterMs: 0 } }),
  ],
  [
    'finds that the cluster no longer runs Kubernetes',
    (actor) => patchPlan(actor, { settings: { ...plan.settings, k3s: null } }),
  ],
  ['no longer has a stored plan', ({ state }) => Object.assign(state.durable, { certified: null })],
])('the failover of an unreachable machine is cancelled if the leader %s', (_, change) => {
  const node = leaderWithout(agent)
  expect([node.after(21_000), failoverDeadlines(node.state).length]).toEqual([1, 1])
  change(node.actor)
  expect([node.after(100), failoverDeadlines(node.state).length]).toEqual([0, 0])
})

test('in a large cluster, the leader asks only some agents to probe unreachable machines, and limits the number of machines per request', () => {
  const node = leaderWithout()
  const crowd = Array.from({ length: 100 }, (_, i) => ({ ...memberOf(agent), id: `crowd-${i}` as NodeId }))
  patchPlan(node.actor, { members: [...plan.members, ...crowd] })
  node.after(61_000)
  expect([node.rounds.at(-1)?.nodes.length, node.sentTo(agent.id)]).toEqual([PROBED_MACHINES_MAX, []])
})

test.each([
  ['released if an agent', agent, third.claim.name],
  ['kept if another server', second, null],
])(
  'during a failover, the failed server’s Kubernetes Leases are %s has the same host name as the failed server',
  (_, twin, hostName) => {
    const node = leaderWithout(third)
    const { record } = node.state.gossip.records.get(twin.id)?.signed ?? expect.fail('no record')
    Object.assign(record.claim, { name: third.claim.name })
    node.after(21_000)
    expect(node.orders().at(-1)).toMatchObject({
      lost: [{ name: memberOf(third).name, hostName }],
    })
  },
)

test('a failover tries the leader’s own API first, but last if the leader’s Kubernetes is not ready', () => {
  const node = leaderWithout(agent)
  node.after(21_000)
  const [local, ...others] = node.orders().at(-1)?.servers ?? []
  expect(local).toBe(memberOf(leader).address)
  expect(others.toSorted()).toEqual([second, third].map((server) => memberOf(server).address).toSorted())

  const report = node.state.heartbeats.statuses.get(leader.id) ?? expect.fail('no report')
  node.state.heartbeats.statuses.set(leader.id, { ...report, stage: 'distributing' })
  for (const { id } of [second, third]) node.state.heartbeats.heartbeatsAt.set(id, node.step().now)
  node.after(1_000)
  expect(node.orders().at(-1)?.servers).toEqual([...others, local])
})
