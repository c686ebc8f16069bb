import { beforeEach, describe, expect, test } from 'vitest'
import { nodeId, term } from '../../src/core/base/ids.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import { planIn } from '../core/harness.ts'

import {
  certify,
  clearViolations,
  diskOf,
  expectViolation,
  observedCluster,
  recordWrite,
  resetOracles,
  violations,
} from './oracle-harness.ts'

beforeEach(resetOracles)

describe('the simulator’s check of the cluster plan detects', () => {
  async function changed(change: (plan: Plan) => Plan, first = (plan: Plan) => plan): Promise<void> {
    const world = await observedCluster(4)
    const a = world.actor(0)
    const plan = first(planIn(a).plan)
    recordWrite(a, { certified: certify(world, { term: term(9), index: 50, plan }) })
    expect(violations).toEqual([])
    recordWrite(a, { certified: certify(world, { term: term(9), index: 51, plan: change(plan) }) })
  }
  const first = (plan: Plan, changes: Partial<Plan['members'][number]>): Plan => ({
    ...plan,
    members: plan.members.map((member, i) => (i === 0 ? { ...member, ...changes } : member)),
  })

  test('a member that is given another member’s mesh address', async () => {
    await changed((plan) => first(plan, { address: plan.members[1]?.address ?? '' }))
    expectViolation(5, 'and was')
  })

  test('two members with the same name', async () => {
    await changed((plan) => first(plan, { name: plan.members[1]?.name ?? '' }))
    expectViolation(5, 'two members are called')
  })

  test('an agent that becomes a server without a promotion', async () => {
    await changed((plan) => ({
      ...plan,
      members: plan.members.map((member) => ({ ...member, role: 'server' as const })),
    }))
    expectViolation(9, 'became a server')
  })

  test('a voter that is not a server', async () => {
    await changed((plan) => ({
      ...plan,
      members: plan.members.map((member) => ({ ...member, role: 'agent' as const })),
    }))
    expectViolation(9, 'votes in plan 51, but is not a server')
  })

  test('the removal of two voters in one Raft log entry', async () => {
    await changed((plan) => ({ ...plan, voters: plan.voters.slice(2) }))
    expectViolation(3, 'change the voters at once')
  })

  test('a machine removal that no authorized operator key has signed', async () => {
    await changed((plan) => ({
      ...plan,
      history: [
        ...plan.history,
        {
          index: 51,
          term: 9,
          cause: 'removed',
          node: null,
          at: 0,
          by: { who: 'thief', where: plan.voters[0] ?? nodeId('nobody'), why: null },
        },
      ],
    }))
    expectViolation(9, "thief commanded 'removed'")
  })

  const rotated = (plan: Plan, changes: Partial<Plan>): Plan => {
    const by = { who: 'root', where: plan.voters[0] ?? nodeId('nobody'), why: null }
    const line = { index: 51, term: 9, cause: 'rotated', node: null, at: 0, by }
    return { ...plan, history: [...plan.history, line], ...changes }
  }

  test('a token rotation that fails to replace the secret that the servers share', async () => {
    await changed(
      (plan) => rotated(plan, { agentGeneration: plan.agentGeneration + 1 }),
      (plan) => ({ ...plan, settings: { ...plan.settings, distribution: 'none' } }),
    )
    expectViolation(3, 'the previous server secret')
  })

  test('a network token rotation that does not increment the plan’s `agentGeneration` counter by exactly one', async () => {
    await changed((plan) => rotated(plan, { secrets: [] }))
    expectViolation(3, "leaves 'agentGeneration' as it was")
    clearViolations()
    resetOracles()
    await changed((plan) => rotated(plan, { secrets: [], agentGeneration: plan.agentGeneration + 2 }))
    expectViolation(3, '1 rotations bring')
  })

  test('a revoked node that is a member again', async () => {
    const world = await observedCluster(4)
    const a = world.actor(0)
    const { plan } = planIn(a)
    const [gone, other] = plan.members.filter(({ role }) => role === 'agent')
    if (gone === undefined) throw new Error('no agent')
    const { id, name, address } = gone
    const left = {
      ...{ id, name, address, why: 'revoked' as const, server: false },
      ...{ generation: 0, successor: null, freed: null },
    }
    const without = plan.members.filter((member) => member.id !== id)
    const settings = { ...plan.settings, admission: 'approve' as const }
    const revoked: Plan = { ...plan, settings, members: without, departed: [left] }
    const unapproved = { ...gone, id: nodeId('another'), name: 'another', address: '10.86.9.9' }
    expect(other).toBeUndefined()
    recordWrite(a, { certified: certify(world, { term: term(9), index: 50, plan: revoked }) })
    expect(violations).toEqual([])
    const withNew = { ...revoked, members: [...without, unapproved] }
    recordWrite(a, { certified: certify(world, { term: term(9), index: 51, plan: withNew }) })
    expectViolation(10, 'unapproved after a revocation')
    clearViolations()
    recordWrite(a, {
      certified: certify(world, { term: term(9), index: 52, plan: { ...revoked, members: plan.members } }),
    })
    expectViolation(10, 'was revoked, and is in plan 52')
  })

  test('the unsafe removal of a server at a time when no other server is reachable', async () => {
    await changed((plan) => ({
      ...plan,
      act: {
        kind: 'remove',
        node: plan.voters[0] ?? nodeId('nobody'),
        attempt: 9,
        why: 'removed',
        successor: null,
      },
    }))
    expectViolation(6, 'is removed while only 0 of the other')
  })

  test('a committed plan with signatures that the voters never actually made', async () => {
    const world = await observedCluster()
    const [a, b] = [world.actor(0), world.actor(1)]
    const { plan } = planIn(a)
    const signatures = world.actors.map(({ id }) => ({ node: id, signature: new Uint8Array(16) }))
    recordWrite(b, {
      genesis: diskOf(b).genesis,
      certified: { ...planIn(a), term: term(9), index: 50, plan, signatures },
    })
    expectViolation(9, 'signed by')
  })
})
