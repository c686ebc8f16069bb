/** Opens the stored formats that are new at format level 19. */
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { openFixtureState } from './fixture-state.ts'

const FIXTURE = join(import.meta.dirname, '../../fixtures/level-19')

it('a server’s state of format level 19 has a valid certificate, and the rollouts that an agent has missed', async () => {
  const { plan } = await openFixtureState(join(FIXTURE, 'server'))
  const agents = plan.members.filter(({ role }) => role === 'agent').map(({ id }) => id)
  const missed = { isDeferred: true, left: agents }
  expect(agents).toHaveLength(1)
  expect(plan).toMatchObject({
    level: 19,
    rollout: { isDeferred: true, before: { revision: 1 }, left: [{ revision: 0, nodes: agents }] },
    errand: { ...missed, words: ['echo', 'second'], queued: [{ ...missed, words: ['echo', 'first'] }] },
  })
})
