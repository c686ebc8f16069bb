/** Tests the leader's part of rule 14 with `failover_after: 20s`. The simulator tests cover whole clusters. */
import { describe, expect, test } from 'vitest'
import { millis, type NodeId } from '../../../src/core/base/ids.ts'
import {
  FAILOVER_END_MS,
  FAILOVER_FORGET_MS,
  PROBE_VALID_MS,
  PROBED_MAX,
} from '../../../src/core/base/timing.ts'
import {
  failoverDeadlines,
  handleProbeAnswer,
  noteDirectPaths,
  tickFailover,
} from '../../../src/core/failover/lost-machines.ts'
import { handleProbe, takeProbed } from '../../../src/core/failover/witness.ts'
import type { MeshFacts } from '../../../src/core/plan/orders.ts'
import type { MessageOf } from '../../../src/core/protocol.ts'
import { type Actor, amend, planIn } from '../harness.ts'
import { agent, agents, alone, leader, second, third } from './harness.ts'

const { plan } = planIn(leader)
const memberOf = ({ id }: Actor) => plan.members.find((each) => each.id === id) ?? expect.fail('no member')

/** Makes these machines unreachable. All others keep sending heartbeats, and voters reply to probes immediately. */
function without(...dead: Actor[]) {
  const own = alone(leader)
  const { state, step, effects } = own
  const unanswered = new Set(dead.map(({ id }) => id))
  const witnesses = new Set([leader, second])
  const rounds: MessageOf<'probe'>[] = []
  for (const id of unanswered) state.heard.set(id, step().now)
  const answer = (from: Actor, changes: Partial<MessageOf<'probe.answer'>> = {}): void => {
    const { run, asked, nodes } = rounds.at(-1) ?? expect.fail('nobody was asked')
    handleProbeAnswer(step(), from.id, { kind: 'probe.answer', run, asked, unreachable: nodes, ...changes })
  }
  const probe = (request: MessageOf<'probe'>): void => {
    rounds.push(request)
    if (witnesses.has(second)) answer(second)
    if (!witnesses.has(leader)) return
    handleProbe(step(), leader.id, request)
    takeProbed(step(), { kind: 'probed', at: step().now, unanswered: request.nodes })
  }
  const orders = () => effects.flatMap((each) => (each.kind === 'failover' ? each.order : []))
  return {
    ...{ ...own, unanswered, witnesses, rounds, answer, orders },
    /** Advances time, and returns how many machines are to be marked as failed in Kubernetes. */
    after(ms: number, isBehind = false): number {
      for (let left = ms; left > 0; left -= 100) {
        const { now } = step(100)
        for (const { id } of plan.members)
          if (!unanswered.has(id) && id !== leader.id) state.heard.set(id, now)
        tickFailover({ ...step(), isBehind }, probe)
      }
      return orders().at(-1)?.lost.length ?? 0
    },
    path(path: MeshFacts['peers'][number]['path'] | null): void {
      const others = state.mesh.peers.filter(({ id }) => id !== agent.id)
      const facts = { ...state.mesh, peers: path === null ? others : [...others, { id: agent.id, path }] }
      noteDirectPaths(step(), facts)
      state.mesh = facts
    },
    failingRequests: ({ id }: Actor, ms: number) =>
      state.downtime.members.set(id, { since: millis(step().now - ms), seq: 0 }),
  }
}

test('the leader runs its failover check only every four seconds while all machines are reachable', () => {
  const own = without()
  own.after(60_000)
  const looks = new Set<number>()
  for (let i = 0; i < 16; i++) {
    own.after(500)
    looks.add(own.state.failover.checkAt)
  }
  expect(looks.size).toBeLessThanOrEqual(3)
})

describe('an unreachable machine', () => {
  test('is failed over by the leader once it has been unreachable for `failover_after`', () => {
    const own = without(agent)
    own.after(19_900)
    expect(own.effects).toEqual([])
    expect(own.after(100)).toBe(1)
    own.after(2_000)
    expect(own.orders()).toHaveLength(5)
    own.unanswered.clear()
    expect(own.after(500)).toBe(0)
    expect(own.effects.filter(({ kind }) => kind === 'log')).toMatchObject([{ event: 'failover.begun' }])
  })

  test('is probed every three seconds by the servers, but only once by the agents', () => {
    const own = without(agent)
    own.after(27_000)
    expect([own.rounds.length, own.sentTo(agents[1].id).length]).toEqual([3, 1])
  })

  test('is not failed over during its grace period for reconnecting, or while the leader has a backlog of incoming messages', () => {
    expect(without(agent).after(30_000, true)).toBe(0)
    const own = without(agent)
    own.state.heartbeats.backBy.set(agent.id, millis(own.step().now + 30_000))
    expect([own.after(29_000), own.after(2_000)]).toEqual([0, 1])
  })

  test('is left to Kubernetes’ own pod eviction, instead of muster’s failover, once it has been unreachable for eight minutes', () => {
    const own = without(agent)
    own.failingRequests(agent, FAILOVER_END_MS - 25_000)
    expect([own.after(24_000), own.after(2_000)]).toEqual([1, 0])
  })

  test('is marked as failed only after a full minute if the leader had been connected to it through a relay', () => {
    const own = without()
    own.path('relayed')
    own.after(1_000)
    own.unanswered.add(agent.id)
    own.path('relayed')
    expect([own.after(59_000), own.after(1_000)]).toEqual([0, 1])
  })

  test('is failed over without the extra delay for relayed connections if its last working connection was direct', () => {
    const own = without(agent)
    own.path('relayed')
    expect(own.after(20_000)).toBe(1)
    own.path(null)
    expect(own.state.failover.directUntil.size).toBe(0)
  })
})

describe('servers’ reports that a machine is unreachable', () => {
  /** The agent is unreachable from the leader, which waits for a second voter to confirm that. */
  function asking() {
    const own = without(agent)
    own.witnesses.delete(second)
    expect(own.after(20_500)).toBe(0)
    return own
  }

  test('trigger failover only if they form a majority that includes the leader', () => {
    const own = without(agent)
    own.witnesses.delete(leader)
    own.after(20_500)
    own.answer(third)
    expect(own.after(500)).toBe(0)
  })

  test('count towards failover only if they answer the leader’s most recent request to probe that machine', () => {
    const own = asking()
    own.answer(second, { run: second.state.session })
    own.answer(second, { asked: own.step().now })
    own.answer(second, { unreachable: null })
    expect(own.after(500)).toBe(0)
  })

  test('stop counting towards failover when they expire, or when the reporting server reaches the machine again', () => {
    const own = asking()
    own.answer(second)
    expect([own.after(500), own.after(PROBE_VALID_MS)]).toEqual([1, 0])
    own.answer(second)
    expect(own.after(100)).toBe(1)
    own.answer(second, { unreachable: [] })
    expect(own.after(100)).toBe(0)
  })

  test('do not count towards failover if they answer a probe request from before the machine’s outage', () => {
    const own = without(agent)
    own.after(1_000)
    own.unanswered.add(agents[1].id)
    own.after(20_500)
    for (const voter of [leader, second]) own.answer(voter, { unreachable: [...own.unanswered] })
    expect([own.after(500), own.after(2_000)]).toEqual([1, 2])
  })
})

describe('the rule that failover needs at least half of the machines to be reachable', () => {
  test('counts the leader among the reachable machines', () => {
    expect([without(...agents.slice(1)).after(21_000), without(...agents).after(21_000)]).toEqual([3, 0])
  })

  test('requires a new probe after a partition heals, so that the last machines to reconnect keep their pods', () => {
    const own = without(...agents)
    own.after(24_000)
    own.unanswered.delete(agent.id)
    expect([own.after(1_000), own.after(2_000)]).toEqual([0, 3])
  })

  test('ignores machines that have already been down for ten minutes', () => {
    const own = without(...agents)
    own.failingRequests(agent, FAILOVER_FORGET_MS)
    expect(own.after(21_000)).toBe(3)
  })

  test('also applies to a machine that was failed over earlier, came back and went down again', () => {
    const own = without(agent)
    expect(own.after(21_000)).toBe(1)
    own.unanswered.clear()
    own.after(100, true)
    for (const { id } of agents) own.unanswered.add(id)
    own.after(30_000, true)
    expect(own.after(1_000)).toBe(0)
  })
})

test('a new leader fails over the unreachable previous leader sooner than other unreachable machines, whose timeouts restart at the election', () => {
  const own = without(third, agent)
  const { replication } = own.state
  const leadership = replication.leadership ?? expect.fail('it leads')
  for (const followed of [third.id, null]) {
    Object.assign(replication, { leader: followed, leadership: null })
    own.after(5_000)
  }
  Object.assign(replication, { leader: leader.id, leadership: { ...leadership, since: own.step().now } })
  expect([own.after(11_000), own.after(13_000)]).toEqual([1, 2])
})

test.each<[string, (actor: Actor) => unknown]>([
  ['has lost leadership', ({ state }) => Object.assign(state.replication, { leadership: null })],
  ['is found to be a clone', ({ state }) => Object.assign(state, { blocked: { code: 'node.cloned' } })],
  ['is shutting down', ({ state }) => Object.assign(state, { shutdown: 'going' })],
  [
    'finds that failover is now disabled',
    (actor) => amend(actor, { settings: { ...plan.settings, failoverAfterMs: 0 } }),
  ],
  [
    'finds that the cluster no longer runs Kubernetes',
    (actor) => amend(actor, { settings: { ...plan.settings, k3s: null } }),
  ],
  ['no longer has a stored plan', ({ state }) => Object.assign(state.durable, { certified: null })],
])('the failover of an unreachable machine is cancelled if the leader %s', (_, change) => {
  const own = without(agent)
  expect([own.after(21_000), failoverDeadlines(own.state).length]).toEqual([1, 1])
  change(own.actor)
  expect([own.after(100), failoverDeadlines(own.state).length]).toEqual([0, 0])
})

test('in a large cluster, the leader asks only some agents to probe unreachable machines, and limits the number of machines per request', () => {
  const own = without()
  const crowd = Array.from({ length: 100 }, (_, i) => ({ ...memberOf(agent), id: `crowd-${i}` as NodeId }))
  amend(own.actor, { members: [...plan.members, ...crowd] })
  own.after(61_000)
  expect([own.rounds.at(-1)?.nodes.length, own.sentTo(agent.id)]).toEqual([PROBED_MAX, []])
})

test.each([
  ['released if an agent', agent, third.claim.name],
  ['kept if another server', second, null],
])(
  'during a failover, the failed server’s Kubernetes Leases are %s has the same host name as the failed server',
  (_, twin, hostName) => {
    const own = without(third)
    const { record } = own.state.gossip.records.get(twin.id)?.signed ?? expect.fail('no record')
    Object.assign(record.claim, { name: third.claim.name })
    own.after(21_000)
    expect(own.orders().at(-1)).toMatchObject({
      lost: [{ name: memberOf(third).name, hostName }],
      otherServers: [memberOf(second).address],
    })
  },
)
