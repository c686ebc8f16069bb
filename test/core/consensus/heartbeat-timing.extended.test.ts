import { describe, expect, test } from 'vitest'
import { millis, nodeId } from '../../../src/core/base/ids.ts'
import {
  FULL_HEARTBEAT_RATE_MEMBERS_MAX,
  LARGE_CLUSTER_MIN_MEMBERS,
  LARGE_CLUSTER_PEER_TIMEOUT_MS,
  LEADER_HEARTBEAT_INTERVAL_MS,
  LEADER_RECONNECT_TIMEOUT_MS,
  MEMBER_HEARTBEAT_INTERVAL_MS,
  UNREACHABLE_AFTER_MS,
} from '../../../src/core/base/timing.ts'
import { reachableVoters } from '../../../src/core/consensus/election.ts'
import { atLeast, defined } from '../../defined.ts'
import { followersOf, formed, leaderOf, patchPlan, planIn, sent, statusIn } from '../harness.ts'

const INTERVAL_FACTOR = 8

/** Returns a cluster whose plan lists `members` members, of which only four are running. */
async function largeCluster(members = INTERVAL_FACTOR * FULL_HEARTBEAT_RATE_MEMBERS_MAX) {
  const world = await formed({ count: 4, cluster: { servers: 3 } })
  world.pass(30_000)
  const leader = leaderOf(world)
  const { plan } = planIn(leader)
  const agent = defined(world.actors.find(({ id }) => !plan.voters.includes(id)))
  const [first] = atLeast(1, plan.members)
  const others = Array.from({ length: members - plan.members.length }, (_, i) => ({
    ...first,
    id: nodeId(`z${i}`),
    name: `other-${i}`,
    role: 'agent' as const,
  }))
  for (const actor of world.actors) patchPlan(actor, { members: [...plan.members, ...others] })
  const beatsIn = (ms: number): number => {
    const before = sent(agent, 'beat').length
    world.pass(ms)
    return sent(agent, 'beat').length - before
  }
  const isAlive = (): boolean =>
    statusIn(world, leader).nodes.some(({ id, alive }) => id === agent.id && alive)
  return { world, leader, agent, beatsIn, isAlive }
}

test('the leader tolerates a longer gap in an agent’s heartbeats in a large cluster than in a small one', async () => {
  const aliveAfter = async (members: number): Promise<boolean> => {
    const { world, agent, isAlive } = await largeCluster(members)
    world.drop = (from) => from === agent
    world.pass(LARGE_CLUSTER_PEER_TIMEOUT_MS - MEMBER_HEARTBEAT_INTERVAL_MS - 1_000)
    return isAlive()
  }
  expect(await aliveAfter(LARGE_CLUSTER_MIN_MEMBERS)).toBe(true)
  expect(await aliveAfter(LARGE_CLUSTER_MIN_MEMBERS - 1)).toBe(false)
})

describe('the cluster leader', () => {
  test('keeps its term when a single heartbeat is lost', async () => {
    const world = await formed({ count: 3 })
    world.pass(30_000)
    const leader = leaderOf(world)
    const { term } = leader.state.durable.voting
    for (let i = 0; i < 10; i++) {
      const before = sent(leader, 'lead').length
      world.drop = (from) => from === leader
      world.until(() => sent(leader, 'lead').length > before)
      world.drop = () => false
      world.pass(3 * LEADER_HEARTBEAT_INTERVAL_MS)
    }
    expect(world.actors.map(({ state }) => state.durable.voting.term)).toEqual([term, term, term])
  })

  test('counts a server as reachable after two heartbeat intervals without a reply, but not after three', async () => {
    const world = await formed({ count: 3 })
    const { state } = leaderOf(world)
    const [voter] = atLeast(1, followersOf(world))
    const isCounted = (downtimeMs: number): boolean => {
      state.replication.ackedAt.set(voter.id, millis(world.now - downtimeMs))
      return reachableVoters(state, planIn(voter).plan, world.now).includes(voter.id)
    }
    expect([
      isCounted(2 * LEADER_HEARTBEAT_INTERVAL_MS + 1_000),
      isCounted(3 * LEADER_HEARTBEAT_INTERVAL_MS),
    ]).toEqual([true, false])
  })
})

describe('an agent of a large cluster', () => {
  test('sends heartbeats less often while idle, without being marked unreachable', async () => {
    const { leader, agent, beatsIn, isAlive } = await largeCluster()
    beatsIn(INTERVAL_FACTOR * MEMBER_HEARTBEAT_INTERVAL_MS)
    let [beats, alive] = [0, 0]
    for (let i = 0; i < 10; i++) {
      beats += beatsIn(INTERVAL_FACTOR * MEMBER_HEARTBEAT_INTERVAL_MS - 100)
      if (isAlive() && agent.state.replication.leader === leader.id) alive += 1
    }
    expect(beats).toBeGreaterThan(8)
    expect(beats).toBeLessThan(13)
    expect(alive).toBe(10)
  })

  test('reports a state change immediately', async () => {
    const { world, leader, agent, beatsIn } = await largeCluster()
    beatsIn(INTERVAL_FACTOR * MEMBER_HEARTBEAT_INTERVAL_MS)
    world.dispatch(agent, { kind: 'mesh', observed: { up: false, peers: [], problems: [] } })
    expect(leader.state.heartbeats.statuses.get(agent.id)?.mesh).toBe(false)
  })

  test('is marked unreachable within seconds of powering off, but only after two missed heartbeats if the connection stays open', async () => {
    const { world, agent, beatsIn, isAlive } = await largeCluster()
    beatsIn(INTERVAL_FACTOR * MEMBER_HEARTBEAT_INTERVAL_MS)
    world.drop = (from) => from === agent
    world.pass(INTERVAL_FACTOR * MEMBER_HEARTBEAT_INTERVAL_MS)
    expect(isAlive()).toBe(true)
    world.pass(INTERVAL_FACTOR * MEMBER_HEARTBEAT_INTERVAL_MS + UNREACHABLE_AFTER_MS)
    expect(isAlive()).toBe(false)
    world.drop = () => false
    world.until(isAlive)
    world.switchOff(agent)
    world.pass(UNREACHABLE_AFTER_MS + 1_000)
    expect(isAlive()).toBe(false)
  })

  test('stops following the leader if their connection breaks and is not restored within the reconnect timeout', async () => {
    const { world, leader, agent, beatsIn } = await largeCluster()
    beatsIn(INTERVAL_FACTOR * MEMBER_HEARTBEAT_INTERVAL_MS)
    world.drop = () => true
    world.dispatch(agent, { kind: 'disconnected', peer: leader.id })
    expect(agent.state.replication.leader).toBe(leader.id)
    expect(beatsIn(1_000)).toBe(1)
    world.pass(LEADER_RECONNECT_TIMEOUT_MS)
    expect(agent.state.replication.leader).toBeNull()
  })
})

test('an agent does not count repeated disconnects as contact with the leader, and stops following it', async () => {
  const { world, leader, agent } = await largeCluster(4)
  const { leaderLastSeenAt: heardLeader } = agent.state.replication
  world.drop = () => true
  for (let ms = 0; ms <= LEADER_RECONNECT_TIMEOUT_MS; ms += 200) {
    world.dispatch(agent, { kind: 'disconnected', peer: leader.id })
    world.dispatch(agent, { kind: 'connected', peer: leader.id })
    world.pass(200)
  }
  expect(agent.state.replication).toMatchObject({ leader: null, leaderLastSeenAt: heardLeader })
})
