import { expect, test } from 'vitest'
import { updateStalledMachines } from '../../../src/core/failover/stalled-machines.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { defined } from '../../defined.ts'
import { type Actor, planIn } from '../harness.ts'
import { agent, alone, leader, second } from './harness.ts'

const { plan } = planIn(leader)

/** Returns how many machines the leader treats as stalled once this machine's API is slow. */
function stalledCount(slow: Actor, currentPlan: Plan): number {
  const { state, step } = alone(leader)
  const { statuses } = state.heartbeats
  statuses.set(slow.id, { ...defined(statuses.get(slow.id)), stage: 'distributing', unready: 'api' })
  return updateStalledMachines(step(), currentPlan).length
}

test('the only server is never stalled, because an API that could taint it would be its own', () => {
  const members = plan.members.filter(({ id, role }) => role === 'agent' || id === second.id)
  expect(stalledCount(second, plan)).toBe(1)
  expect(stalledCount(second, { ...plan, members })).toBe(0)
  expect(stalledCount(agent, { ...plan, members })).toBe(1)
})
