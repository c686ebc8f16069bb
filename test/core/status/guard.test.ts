import { expect, test } from 'vitest'
import { buildHistory, statusOf } from '../../../src/core/status/report.ts'
import { formed, leaderOf, patchPlan, planIn, statusIn } from '../harness.ts'

const planted = (): never => {
  throw new Error('planted')
}

test('an exception while building one section of the status omits only that section, and members are still listed', async () => {
  const world = await formed({ count: 3 })
  const leader = leaderOf(world)
  const whole = statusIn(world, leader)
  leader.state.lastSeen.get = planted
  const parts: string[] = []
  const status = statusOf(leader.state, world.now, {
    problems: [],
    onBug: (part) => parts.push(part),
  })
  expect(parts).toContain('status.nodes')
  expect(status.nodes.map(({ name, address }) => [name, address])).toEqual(
    whole.nodes.map(({ name, address }) => [name, address]),
  )
  expect(status).toMatchObject({ self: whole.self, cluster: { leader: leader.id } })
})

test('if formatting one entry of the cluster history throws, that entry shows only its type and the other entries are unchanged', async () => {
  const leader = leaderOf(await formed({ count: 3 }))
  const before = buildHistory(leader.state)
  const { history } = planIn(leader).plan
  // This timestamp is outside the range of Date.
  patchPlan(leader, {
    history: [...history, { index: 99, term: 1, at: 9e15, cause: 'lead', node: null, by: null }],
  })
  const parts: string[] = []
  const entries = buildHistory(leader.state, (part) => parts.push(part))
  expect(parts).toEqual(['history'])
  expect(entries).toEqual([...before, expect.objectContaining({ index: 99, text: 'lead' })])
})

test('building the status rethrows an exception from a problem check if no error handler is installed', async () => {
  const world = await formed({ count: 3 })
  const leader = leaderOf(world)
  Object.defineProperty(leader.state.settings.cluster, 'operators', { get: planted })
  expect(() => statusIn(world, leader)).toThrow('planted')
  expect(() => world.pass(5_000)).toThrow('planted')
})
