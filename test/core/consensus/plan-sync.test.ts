import { describe, expect, test } from 'vitest'
import { STALE_DISK_CHECK_TIMEOUT_MS } from '../../../src/core/base/timing.ts'
import type { PlanChange } from '../../../src/core/plan/change-schema.ts'
import { type CommittedPlan, computePlanHash, planStatement } from '../../../src/core/plan/plan.ts'
import { type Actor, formed, logged, planIn, sent, statusIn, type TestWorld } from '../harness.ts'

/** Builds a validly certified plan by signing it with the servers' keys. */
function certify(world: TestWorld, base: CommittedPlan, changes: Partial<CommittedPlan>): CommittedPlan {
  const next = { ...base, ...changes }
  const { voters } = base.plan
  const signatures = world.actors
    .filter(({ id }) => voters.includes(id))
    .map(({ id, keys }) => ({
      node: id,
      signature: keys.crypto.sign(
        planStatement(
          keys.crypto,
          next.plan.era,
          { outgoing: voters, incoming: next.plan.voters },
          next,
          computePlanHash(keys.crypto, next.plan),
          next.base,
        ),
      ),
    }))
  return { ...next, signatures }
}

async function withAgent(): Promise<{ world: TestWorld; agent: Actor; server: Actor }> {
  const world = await formed({ count: 4 })
  world.pass(3_000)
  const { voters } = planIn(world.actor(0)).plan
  const agent = world.actors.find(({ id }) => !voters.includes(id))
  const server = world.actors.find(({ id }) => voters.includes(id))
  if (agent === undefined || server === undefined) throw new Error('no agent')
  return { world, agent, server }
}

describe('synchronising the plan:', () => {
  test('a node adopts and saves a newer majority-signed plan, even if the sender is unknown', async () => {
    const { world, agent } = await withAgent()
    const base = planIn(agent)
    const next = certify(world, base, { index: base.index + 5, plan: { ...base.plan, acts: 1 } })
    world.receive(agent, 'stranger' as Actor['id'], { kind: 'plan.share', certified: next })
    expect(planIn(agent).index).toBe(base.index + 5)
    expect(agent.disk?.certified?.index).toBe(base.index + 5)
  })

  test('a node ignores a plan that is older than its own, even after a restart', async () => {
    const { world, agent, server } = await withAgent()
    const base = planIn(agent)
    const older = certify(world, base, { index: base.index, plan: { ...base.plan, acts: 1 } })
    const next = certify(world, base, { index: base.index + 5, plan: { ...base.plan, acts: 2 } })
    world.receive(agent, server.id, { kind: 'plan.share', certified: next })
    world.receive(agent, server.id, { kind: 'plan.share', certified: older })
    expect(planIn(agent).plan.acts).toBe(2)
    world.isolate(agent)
    world.switchOff(agent)
    world.switchOn(agent)
    world.receive(agent, server.id, { kind: 'plan.share', certified: older })
    expect(planIn(agent).plan.acts).toBe(2)
    expect(agent.state.blocked).toBeNull()
  })

  test('a node rejects a forged plan', async () => {
    const { world, agent, server } = await withAgent()
    const base = planIn(agent)
    const forged = { ...base, index: base.index + 5, plan: { ...base.plan, acts: 9 } }
    world.receive(agent, server.id, { kind: 'plan.share', certified: forged })
    expect(planIn(agent)).toBe(base)
    expect(logged(agent, 'message.refused').at(-1)?.fields.what).toBe('plan')
  })

  test('an agent that learns of its promotion to server checks that its disk is not an old copy before voting', async () => {
    const { world, agent, server } = await withAgent()
    world.drop = () => true
    const base = planIn(agent)
    const voters = [...base.plan.voters, agent.id].sort()
    const members = base.plan.members.map((member) =>
      member.id === agent.id ? { ...member, role: 'server' as const } : member,
    )
    const next = certify(world, base, { index: base.index + 1, plan: { ...base.plan, voters, members } })
    world.receive(agent, server.id, { kind: 'plan.share', certified: next })
    expect(sent(agent, 'recall')).toHaveLength(3)
    expect(agent.state.replication.role).toBe('idle')
    world.pass(STALE_DISK_CHECK_TIMEOUT_MS)
    expect(agent.state.replication.role).not.toBe('idle')
  })

  test('a node is blocked with plan.conflict after receiving a second, different majority-signed plan for the same Raft log index', async () => {
    const { world, agent, server } = await withAgent()
    const base = planIn(agent)
    const conflicting = certify(world, base, { plan: { ...base.plan, acts: 7 } })
    world.receive(agent, server.id, { kind: 'plan.share', certified: conflicting })
    expect(planIn(agent)).toBe(base)
    expect(agent.state.blocked?.code).toBe('plan.conflict')
    expect(statusIn(world, agent).cluster.state).toBe('conflict')
  })

  test('a server raises its Raft term after receiving a plan with a higher term', async () => {
    const { world, agent, server } = await withAgent()
    const base = planIn(server)
    const next = certify(world, base, {
      index: base.index + 1,
      term: (base.term + 3) as CommittedPlan['term'],
      plan: { ...base.plan, acts: 1 },
    })
    // Omit the server's own signature, which would indicate a stale disk.
    const others = { ...next, signatures: next.signatures.filter(({ node }) => node !== server.id) }
    world.receive(server, agent.id, { kind: 'plan.share', certified: others })
    expect(server.state.blocked).toBeNull()
    expect(server.state.durable.voting).toMatchObject({ term: base.term + 3, vote: null })
    expect(server.state.replication.leadership).toBeNull()
  })

  test('a server answers a request for the plan only if the requester’s plan is older', async () => {
    const { world, agent, server } = await withAgent()
    const { index, plan } = planIn(server)
    const before = sent(server, 'plan.share').length
    world.receive(server, agent.id, { kind: 'plan.pull', era: plan.era, index })
    world.receive(server, agent.id, { kind: 'plan.pull', era: planIn(server).base, index: 0 })
    expect(sent(server, 'plan.share')).toHaveLength(before)
    world.receive(server, agent.id, { kind: 'plan.pull', era: plan.era, index: index - 1 })
    expect(sent(server, 'plan.share')).toHaveLength(before + 1)
  })

  test('an isolated node receives the newest plan once the network partition heals', async () => {
    const world = await formed({ count: 5, expect: 4, off: (i) => i === 4 })
    const partitioned = world.actor(0)
    world.isolate(partitioned)
    world.switchOn(world.actor(4))
    world.pass(10_000)
    const newest = Math.max(...world.actors.map((actor) => actor.state.durable.certified?.index ?? 0))
    expect(planIn(partitioned).index).toBeLessThan(newest)
    world.rejoin(partitioned)
    world.pass(3_000)
    expect(planIn(partitioned).index).toBeGreaterThanOrEqual(newest)
  })
})

describe('a server that has signed a Raft log entry', () => {
  test('is blocked with the problem plan.conflict if it receives a majority-signed plan that contradicts that entry', async () => {
    const { world, agent, server } = await withAgent()
    const base = planIn(server)
    const cause: PlanChange = { what: { kind: 'lead' }, by: server.id, term: base.term, index: 1, at: 0 }
    server.state.durable = {
      ...server.state.durable,
      voting: {
        ...server.state.durable.voting,
        accepted: {
          term: (base.term + 9) as CommittedPlan['term'],
          index: base.index + 9,
          base: computePlanHash(server.keys.crypto, base.plan),
          plan: base.plan,
          causes: [cause],
        },
      },
    }
    const next = certify(world, base, { index: base.index + 1, plan: { ...base.plan, acts: 1 } })
    world.receive(server, agent.id, { kind: 'plan.share', certified: next })
    expect(server.state.blocked?.code).toBe('plan.conflict')
  })
})
