import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { decode, encode } from '../../../src/core/base/codec.ts'
import { nodeId } from '../../../src/core/base/ids.ts'
import type { Member } from '../../../src/core/plan/genesis.ts'
import { applyPlanPatch, patchBetween, planPatchSchema } from '../../../src/core/plan/patch.ts'
import { computePlanHash, HISTORY_MAX, type Plan } from '../../../src/core/plan/plan.ts'
import { atLeast, defined } from '../../defined.ts'
import { formed, planIn } from '../harness.ts'

const world = await formed({ count: 3, expect: 3 })
const { crypto } = world.actor(0).keys
const { plan: initial } = planIn(world.actor(0))
const [first] = atLeast(1, initial.members)

const named = (number: number): Member => ({
  ...first,
  id: nodeId(`n${String(number).padStart(4, '0')}`),
  name: `host-${number}`,
  address: `10.86.1.${number}`,
})

const plans = fc
  .record({
    members: fc.uniqueArray(fc.integer({ min: 0, max: 40 })),
    agents: fc.uniqueArray(fc.integer({ min: 0, max: 40 })),
    acts: fc.integer({ min: 0, max: 9 }),
    lines: fc.integer({ min: 0, max: HISTORY_MAX }),
  })
  .map(({ members, agents, acts, lines }): Plan => {
    const role = (number: number): Member['role'] => (agents.includes(number) ? 'agent' : 'server')
    return {
      ...initial,
      acts,
      members: [...members].sort((a, b) => a - b).map((number) => ({ ...named(number), role: role(number) })),
      history: Array.from({ length: lines }, (_, i) => ({
        index: i,
        term: 1,
        cause: 'admitted',
        node: null,
        at: i,
        by: null,
      })),
    }
  })

describe('a diff between two plans', () => {
  test('turns the old plan into exactly the new plan, even after the diff is encoded and decoded', async () => {
    let made = 0
    await fc.assert(
      fc.property(plans, plans, (base, plan) => {
        const patch = patchBetween(crypto, base, 7, plan)
        if (patch === null) return
        made += 1
        const received = planPatchSchema.parse(decode(encode(patch)))
        expect(computePlanHash(crypto, applyPlanPatch(base, received))).toBe(computePlanHash(crypto, plan))
      }),
    )
    expect(made).toBeGreaterThan(20)
  })

  test('contains only the cluster history entries that the newer plan added', async () => {
    await fc.assert(
      fc.property(plans, plans, fc.integer({ min: 1, max: 2 * HISTORY_MAX }), (base, other, count) => {
        const lines = Array.from({ length: count }, (_, i) => ({
          index: 1_000 + i,
          term: 2,
          cause: 'lead',
          node: null,
          at: i,
          by: null,
        }))
        const plan = { ...other, history: [...base.history, ...lines].slice(-HISTORY_MAX) }
        const patch = patchBetween(crypto, base, 7, plan)
        expect(patch?.history.length).toBe(Math.min(count, HISTORY_MAX))
      }),
    )
  })

  test('contains only the new member when one machine joins a cluster of a thousand members', () => {
    const base: Plan = { ...initial, members: Array.from({ length: 1_000 }, (_, i) => named(i)) }
    const plan: Plan = { ...base, members: [...base.members, named(1_000)] }
    const patch = patchBetween(crypto, base, 7, plan)
    expect(patch?.members.map(({ id }) => id)).toEqual(['n1000'])
    expect(patch?.gone).toEqual([])
    expect(encode(patch).length * 40).toBeLessThan(encode(plan).length)
  })

  test('does not reproduce the new plan’s hash when applied to the wrong base plan', () => {
    const base: Plan = { ...initial, members: [named(1)] }
    const plan: Plan = { ...initial, members: [named(1), named(2)] }
    const patch = defined(patchBetween(crypto, base, 7, plan))
    const wrong = applyPlanPatch({ ...initial, members: [named(3)] }, patch)
    expect(computePlanHash(crypto, wrong)).not.toBe(computePlanHash(crypto, plan))
  })
})
