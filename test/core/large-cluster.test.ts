/** A large cluster has 32 or more members. */
import { describe, expect, test } from 'vitest'
import { ADMISSION_BATCH_INTERVAL_MS, LARGE_CLUSTER_MIN_MEMBERS } from '../../src/core/base/timing.ts'
import type { MessageOf } from '../../src/core/protocol.ts'
import { defined } from '../defined.ts'
import { formed, leaderOf, logged, planIn, sent } from './harness.ts'

const count = LARGE_CLUSTER_MIN_MEMBERS + 4
const world = await formed({
  count,
  expect: LARGE_CLUSTER_MIN_MEMBERS,
  off: (i) => i >= LARGE_CLUSTER_MIN_MEMBERS,
  cluster: { servers: 3 },
})
world.pass(5_000)
const leader = leaderOf(world)
const late = world.actors.slice(LARGE_CLUSTER_MIN_MEMBERS)
const agent = world.actors.find(({ id, isOn }) => isOn && !planIn(leader).plan.voters.includes(id)) ?? leader

describe('in a large cluster,', () => {
  test('the leader admits several new nodes in one plan change, and sends agents a diff instead of the whole plan', () => {
    const { index } = planIn(leader)
    for (const actor of late) {
      world.switchOn(actor)
      world.pass(ADMISSION_BATCH_INTERVAL_MS / 5)
    }
    world.until(() => planIn(leader).plan.members.length === world.actors.length)
    expect(planIn(leader).index - index).toBeLessThan(late.length)
    world.pass(5_000)
    expect(planIn(agent).index).toBe(planIn(leader).index)
    expect(sent(leader, 'plan.patch').length).toBeGreaterThan(0)
    const { voters } = planIn(leader).plan
    const patched = leader.outbox.filter(({ message }) => message.kind === 'plan.patch')
    expect(patched.filter(({ to }) => voters.includes(to))).toEqual([])
    // A node without a plan receives the whole plan.
    const { era } = planIn(leader).plan
    world.receive(leader, agent.id, { kind: 'plan.pull', era, index: 0 })
    expect(leader.outbox.at(-1)).toMatchObject({ to: agent.id, message: { kind: 'plan.share' } })
  })

  test('an agent applies a plan diff only if the diff is based on the agent’s current plan', () => {
    const patch = defined(sent(leader, 'plan.patch').at(-1))
    const { certified } = agent.state.durable
    const former = defined(agent.state.formerPlans.find(({ index }) => index === patch.patch.baseIndex))
    world.drop = () => true
    /** Delivers the patch to an agent that has the plan `own`, and returns the agent's reaction. */
    const deliverPatch = (changes: Partial<MessageOf<'plan.patch'>>, own = former) => {
      agent.state.durable = { ...agent.state.durable, certified: own }
      const before = sent(agent, 'plan.pull').length
      world.receive(agent, leader.id, { ...patch, ...changes })
      const [asked] = sent(agent, 'plan.pull').slice(before)
      return { index: planIn(agent).index, asked: asked?.index ?? null }
    }
    const { index } = former
    const otherGeneration = { ...patch.patch, rest: { ...patch.patch.rest, era: former.base } }
    expect(deliverPatch({ patch: otherGeneration })).toEqual({ index, asked: null })
    expect(logged(agent, 'message.refused')).toEqual([])
    // The agent already has the resulting plan.
    if (certified === null) throw new Error('no plan')
    expect(deliverPatch({}, certified)).toEqual({ index: certified.index, asked: null })
    expect(deliverPatch({}, { ...former, index: index - 1, plan: { ...former.plan, acts: 7 } })).toEqual({
      index: index - 1,
      asked: index - 1,
    })
    // With a different plan at the same index, the agent must request the whole plan.
    expect(deliverPatch({}, { ...former, plan: { ...former.plan, acts: 7 } })).toEqual({ index, asked: 0 })
    expect(deliverPatch({})).toEqual({ index: patch.certified.index, asked: null })
    agent.state.durable = { ...agent.state.durable, certified }
  })
})
