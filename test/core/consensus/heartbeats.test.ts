import { expect, test } from 'vitest'
import { generationTag, nodeId, term } from '../../../src/core/base/ids.ts'
import { CONNECTED_PEER_TIMEOUT_MS } from '../../../src/core/base/timing.ts'
import { reportedStatusOf } from '../../../src/core/consensus/heartbeats.ts'
import { step } from '../../../src/core/node.ts'
import type { MessageOf } from '../../../src/core/protocol.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, followersOf, formed, leaderOf, planIn, sent, statusIn } from '../harness.ts'

/** Returns a cluster with one agent. All traffic is dropped, so nodes receive only the test's messages. */
async function withAgent() {
  const world = await formed({ count: 4, cluster: { servers: 3 } })
  world.pass(5_000)
  const leader = leaderOf(world)
  const { plan, index } = planIn(leader)
  const agent = defined(world.actors.find(({ id }) => !plan.voters.includes(id)))
  const [server, other] = atLeast(2, followersOf(world))
  world.drop = () => true
  const { leaderTerm } = leader.state.replication
  const answer = (changes: Partial<MessageOf<'beat.answer'>>): MessageOf<'beat.answer'> => ({
    kind: 'beat.answer',
    era: generationTag(plan.era),
    term: leaderTerm,
    leader: 'me',
    planIndex: index,
    view: null,
    ...changes,
  })
  return { world, leader, server, other, agent, leaderTerm, answer }
}

test('a restarted server learns the state of all nodes from the leader, even if no node’s state has changed', async () => {
  const world = await formed({ count: 5 })
  world.until(() => world.actors.every((actor) => planIn(actor).plan.members.length === 5))
  world.pass(30_000)
  const voter = defined(followersOf(world)[0])
  const { leaderTerm } = leaderOf(world).state.replication
  world.switchOff(voter)
  world.pass(1_000)
  world.switchOn(voter)
  world.pass(20_000)
  expect(leaderOf(world).state.replication.leaderTerm).toBe(leaderTerm)
  expect(statusIn(world, voter).nodes.map(({ stage: at }) => at)).toEqual(Array(5).fill('ready'))
})

test('the leader’s heartbeats carry the health of only those nodes whose health has changed', async () => {
  const world = await formed({ count: 5, cluster: { servers: 3 } })
  world.pass(30_000)
  const [gone, ...others] = atLeast(
    1,
    world.actors.filter((actor) => actor !== leaderOf(world)),
  )
  const sentBefore = leaderOf(world).outbox.length
  world.switchOff(gone)
  world.pass(10_000)
  const views = leaderOf(world)
    .outbox.slice(sentBefore)
    .flatMap(({ message }) => ('view' in message && message.view !== null ? [message.view.nodes] : []))
  expect(views.length).toBeGreaterThanOrEqual(others.length)
  for (const nodes of views) expect(nodes.map(({ id }) => id)).toEqual([gone.id])
})

test('the leader discards a blocked node’s last health report, so the status shows the node as blocked instead of ready', async () => {
  const world = await formed({ count: 3 })
  world.pass(30_000)
  const [leader, [blocked, other]] = [leaderOf(world), followersOf(world)]
  if (blocked === undefined || other === undefined) throw new Error('no followers')
  blocked.state.blocked = { code: 'state.restored', message: 'an old copy', hint: 'reset it' }
  for (let i = 0; i < 15; i++) {
    world.pass(1_000)
    world.receive(leader, blocked.id, { kind: 'genesis.pull' })
  }
  world.pass(2_000)
  expect(reportedStatusOf(leader.state, blocked.id)).toBeUndefined()
  expect(reportedStatusOf(leader.state, other.id)?.stage).toBe('ready')
  const shown = statusIn(world, other).nodes.find(({ id }) => id === blocked.id)
  expect(shown).toMatchObject({ alive: true, stage: 'blocked' })
})

test('a delayed leader heartbeat does not overwrite newer information about the members’ health', async () => {
  const world = await formed({ count: 5, cluster: { servers: 3 } })
  world.pass(30_000)
  const leader = leaderOf(world)
  const { voters } = planIn(leader).plan
  const agent = defined(world.actors.find(({ id }) => !voters.includes(id)))
  const gone = defined(followersOf(world).find((actor) => actor !== agent))
  const isSeen = (): boolean => statusIn(world, agent).nodes.some(({ id, alive }) => id === gone.id && alive)
  const sentBefore = leader.outbox.length
  world.switchOff(gone)
  world.until(() => !isSeen())
  const staleHeartbeat = leader.outbox
    .slice(sentBefore)
    .find(({ to, message }) => to === agent.id && 'view' in message && message.view !== null)
  world.switchOn(gone)
  world.until(isSeen)
  if (staleHeartbeat === undefined) throw new Error('the agent was told nothing')
  world.receive(agent, leader.id, staleHeartbeat.message)
  expect(isSeen()).toBe(true)
})

test('the leader ignores heartbeats from non-members', async () => {
  const { world, leader, agent, leaderTerm } = await withAgent()
  const isAnswered = (from: Actor['id']): boolean => {
    const before = leader.outbox.length
    const era = generationTag(planIn(leader).plan.era)
    world.receive(leader, from, { kind: 'beat', era, term: leaderTerm, planIndex: 0, seen: 0, facts: null })
    return leader.outbox.length > before
  }
  expect(isAnswered(agent.id)).toBe(true)
  expect(isAnswered(nodeId('stranger'))).toBe(false)
})

test('an agent without a leader ignores a redirect that names an unknown node as the leader or has an old Raft term', async () => {
  const { world, server, other, agent, leaderTerm, answer } = await withAgent()
  const followsRedirect = (of: Actor, named: Actor['id'], inTerm = leaderTerm): boolean => {
    const before = of.outbox.length
    world.receive(of, server.id, answer({ leader: named, term: inTerm }))
    return of.outbox.slice(before).some(({ to, message }) => to === named && message.kind === 'beat')
  }
  expect(followsRedirect(agent, other.id)).toBe(false)
  Object.assign(agent.state.replication, { leader: null })
  expect(followsRedirect(agent, nodeId('stranger'))).toBe(false)
  expect(followsRedirect(agent, other.id, term(leaderTerm - 1))).toBe(false)
  expect(followsRedirect(agent, other.id)).toBe(true)
  // A voter follows no redirect. It waits for a message from the leader itself.
  Object.assign(other.state.replication, { leader: null })
  expect(followsRedirect(other, agent.id)).toBe(false)
  expect(followsRedirect(other, leaderOf(world).id)).toBe(false)
})

test('an agent reports its state immediately to the leader of a new term, and ignores the leader of an old term', async () => {
  const { world, leader, agent, leaderTerm, answer } = await withAgent()
  const reportsState = (inTerm: number): boolean => {
    const before = sent(agent, 'beat').length
    const view = { version: 99, whole: true, nodes: [], datastore: null }
    world.receive(agent, leader.id, answer({ term: term(inTerm), view }))
    return sent(agent, 'beat')
      .slice(before)
      .some(({ facts }) => facts !== null)
  }
  const { nodes } = agent.state.heartbeats.view
  expect(reportsState(leaderTerm - 1)).toBe(false)
  expect(agent.state.heartbeats.view.nodes).toBe(nodes)
  expect(reportsState(leaderTerm)).toBe(false)
  expect(reportsState(leaderTerm + 1)).toBe(true)
})

async function idleCluster() {
  const world = await formed({ count: 4, cluster: { servers: 3 } })
  world.pass(60_000)
  const leader = leaderOf(world)
  const agent = defined(world.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id)))
  const isAlive = () => statusIn(world, leader).nodes.find(({ id }) => id === agent.id)?.alive
  return { world, leader, agent, isAlive }
}

test('an idle agent sends a heartbeat every four seconds, and the leader marks the agent unreachable if the heartbeats stop', async () => {
  const { world, agent, isAlive } = await idleCluster()
  const before = sent(agent, 'beat').length
  world.pass(40_000)
  expect(sent(agent, 'beat')).toHaveLength(before + 10)
  world.drop = (from) => from === agent
  world.until(() => sent(agent, 'beat').length > before + 10)
  const lost = world.now
  world.until(() => isAlive() === false)
  expect(world.now - lost).toBeLessThanOrEqual(CONNECTED_PEER_TIMEOUT_MS)
})

test('a newly elected leader sends the members’ health in its first heartbeats, even with a backlog of incoming messages', async () => {
  const world = await formed({ count: 3 })
  const leader = leaderOf(world)
  const { keys, state } = leader
  const oldView = { ...state.heartbeats.view, term: term(state.replication.leaderTerm - 1), version: 57 }
  const { leadership } = state.replication
  if (leadership === null) throw new Error('nobody leads')
  Object.assign(leadership, { heartbeatAt: world.now })
  Object.assign(state.heartbeats, { view: oldView })
  const effects = step(keys.crypto, state, world.now, { kind: 'timer' }, true)
  const views = effects.flatMap((effect) =>
    effect.kind === 'send' && effect.message.kind === 'lead' ? [effect.message.view?.version] : [],
  )
  expect(views).toEqual([2, 2])
  expect(state.heartbeats.view.term).toBe(state.replication.leaderTerm)
})

test('the leader waits for a short grace period before marking a disconnected agent as unreachable', async () => {
  const { world, leader, agent, isAlive } = await idleCluster()
  world.drop = (from) => from === agent
  world.pass(3_900)
  expect(isAlive()).toBe(true)
  world.dispatch(leader, { kind: 'disconnected', peer: agent.id })
  world.pass(900)
  expect(isAlive()).toBe(true)
  world.pass(3_000)
  expect(isAlive()).toBe(false)
})

test('the status keeps showing a powered-off agent as unreachable after the agent’s connection to the leader closes', async () => {
  const world = await formed({ count: 4, cluster: { servers: 3 } })
  world.pass(30_000)
  const leader = leaderOf(world)
  const { voters } = planIn(leader).plan
  const agent = defined(world.actors.find(({ id }) => !voters.includes(id)))
  const shown = () => statusIn(world, leader).nodes.find(({ id }) => id === agent.id)
  // A powered-off machine sends no TCP reset, so the connection stays open for a while.
  world.drop = (from, to) => from === agent || to === agent
  world.until(() => shown()?.alive === false)
  world.pass(10_000)
  world.dispatch(leader, { kind: 'disconnected', peer: agent.id })
  for (let i = 0; i < 20; i++) {
    expect(shown()).toMatchObject({ alive: false, stage: 'ready' })
    world.pass(500)
  }
  expect(shown()?.lastSeenMs).toBeGreaterThan(15_000)
  // The agent reconnects before it reports its state.
  world.dispatch(leader, { kind: 'connected', peer: agent.id })
  world.pass(2_000)
  expect(shown()).toMatchObject({ alive: true, stage: 'discovering' })
  expect(reportedStatusOf(leader.state, agent.id)).toBeUndefined()
  world.drop = () => false
  world.until(() => shown()?.stage === 'ready')
})
