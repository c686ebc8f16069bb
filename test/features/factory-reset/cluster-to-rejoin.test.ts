import { expect, it } from 'vitest'
import { clusterToRejoin } from '../../../src/features/factory-reset/feature.ts'

function machine(changes: object = {}) {
  const state = { plan: {} as object | null, id: 'ours', problems: [], token: 'token', ...changes }
  const cluster = clusterToRejoin({
    driver: {
      plan: () => state.plan,
      status: () => ({ cluster: { id: state.id }, problems: state.problems }),
    },
    token: { newest: () => state.token },
  } as never)
  return { state, cluster }
}

it.for([
  ['has no plan', { plan: null }],
  ['has no token', { token: null }],
  ['has another cluster’s token', { problems: [{ code: 'token.other-cluster' }] }],
] as const)('a machine that %s names no cluster to rejoin', ([, changes]) => {
  expect(machine(changes).cluster()).toBeNull()
})

it('a machine keeps the first cluster that it has learned, with the newest token', () => {
  const { state, cluster } = machine()
  expect(cluster()).toEqual({ id: 'ours', token: 'token' })
  Object.assign(state, { id: null, token: 'rotated' })
  expect(cluster()).toEqual({ id: 'ours', token: 'rotated' })
})
