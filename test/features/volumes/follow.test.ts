/** Checks that a command reports only the outcome of its own job. */
import { expect, it } from 'vitest'
import { followRequest } from '../../../src/features/volumes/cli/follow.ts'
import { CLAIM } from './backup-fixtures.ts'
import { outcomeOf } from './idle-server.ts'

it.for([
  ['has succeeded', { outcome: outcomeOf('ours') }, 'succeeds'],
  ['has failed', { outcome: outcomeOf('ours', false) }, 'MUSTER_E_REFUSED'],
  ['has given way to one that succeeded', { outcome: outcomeOf('other') }, 'MUSTER_E_NOT_REACHED'],
  ['has given way to one that runs', { order: { id: 'other', progress: '' } }, 'MUSTER_E_NOT_REACHED'],
] as const)('the result of a command whose job %s', async ([, job, result]) => {
  const volumes = [{ claim: CLAIM, order: null, outcome: null, ...job }]
  const client = { routes: () => ({ localVolumes: async () => ({ ok: true, volumes }) }) }
  const following = followRequest(client as never, CLAIM, 'ours', { printNote: () => undefined } as never)
  expect(
    await following.then(
      () => 'succeeds',
      ({ code }) => code,
    ),
  ).toBe(result)
})
