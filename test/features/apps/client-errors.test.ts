import { expect, it } from 'vitest'
import { rethrowForClient } from '../../../src/features/apps/apps.ts'
import { notServingYet } from '../../../src/host/distribution/kubernetes/problems/kubernetes-problems.ts'

it('a server without administrator credentials, as during a restore, says so instead of reporting an internal error', async () => {
  await expect(Promise.reject(notServingYet('k3s')).catch(rethrowForClient)).rejects.toMatchObject({
    code: 'MUSTER_E_NO_KUBERNETES',
    message: 'k3s has no administrator credentials on this machine yet',
  })
})
