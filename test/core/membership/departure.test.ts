import { expect, test } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { DISCOVERY_GRACE_MS, REMOVED_NOTIFY_INTERVAL_MS } from '../../../src/core/base/timing.ts'
import { type Actor, formed, leaderOf, patchPlan, planIn, sent } from '../harness.ts'

test('a server sends the current plan to a removed node at a limited rate, and still answers that node’s requests for the genesis', async () => {
  const world = await formed({ count: 3 })
  const server = world.actor(0)
  const id = nodeId('gone')
  const left = { id, name: 'host-9', address: '10.86.0.9', why: 'removed', server: false } as const
  patchPlan(server, { departed: [{ ...left, generation: 0, successor: null, freed: null }] })
  const plansSent = (): number =>
    server.outbox.filter(({ to, message }) => to === id && message.kind === 'plan.share').length
  const { era } = planIn(server).plan
  for (const times of [1, 2]) {
    world.receive(server, id, { kind: 'secret.ask', era, generation: 0 })
    world.receive(server, id, { kind: 'secret.ask', era, generation: 0 })
    expect(plansSent()).toBe(times)
    world.pass(REMOVED_NOTIFY_INTERVAL_MS + 1_000)
  }
  const shared = sent(server, 'genesis.share').length
  world.receive(server, id, { kind: 'genesis.pull' })
  expect(sent(server, 'genesis.share')).toHaveLength(shared + 1)
})

test('a machine that is being reset asks to leave the cluster if it is an agent, but not if it is a server', async () => {
  const world = await formed({ count: 4, cluster: { servers: 3 } })
  const leader = leaderOf(world)
  const { voters } = planIn(leader).plan
  const agent = world.actors.find(({ id }) => !voters.includes(id))
  const server = world.actors.find((actor) => actor !== leader && actor !== agent)
  if (agent === undefined || server === undefined) throw new Error('other roles')
  world.pass(DISCOVERY_GRACE_MS)
  const asksToLeave = (actor: Actor): boolean => {
    const before = sent(actor, 'leave').length
    world.drop = () => true
    world.dispatch(actor, { kind: 'leave' })
    return sent(actor, 'leave').length > before
  }
  expect([asksToLeave(agent), asksToLeave(server)]).toEqual([true, false])
})
