import { describe, expect, it } from 'vitest'
import { ensureNewToken } from '../../../../src/host/distribution/k3s/token-rotation.ts'
import { serverPassword } from '../../../../src/host/distribution/k3s/tokens.ts'
import { KubernetesApiError } from '../../../../src/host/distribution/kubernetes/api.ts'
import { k3sOrder } from './fixtures.ts'

describe('token rotation on a k3s server', () => {
  const [secret, otherSecret] = [new Uint8Array(32).fill(1), new Uint8Array(32).fill(2)]
  const order = k3sOrder({ secret, otherSecret })

  /** @param status the HTTP status with which k3s rejects the new token, or null if it accepts the token */
  async function rotateWith(status: number | null) {
    const given: unknown[] = []
    const api = {
      async request(method: string, path: string, body: unknown, credentials: unknown): Promise<string> {
        if (method === 'GET' && status !== null)
          throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', path, status)
        if (method === 'PUT') given.push(body, credentials)
        return ''
      },
    }
    return { isRenewed: await ensureNewToken(order, api), given }
  }

  it.each([
    ['embedded etcd', null],
    ['an external datastore', 400],
  ])('counts as complete if k3s already accepts the new server token and uses %s', async (_, status) => {
    expect(await rotateWith(status)).toEqual({ isRenewed: true, given: [] })
  })

  it.each([401, 403])(
    'uses the old server token to request the rotation if k3s rejects the new token with HTTP %i',
    async (status) => {
      const [newToken, password] = [secret, otherSecret].map((each) => serverPassword(each, order.made))
      const given = [{ newToken }, { user: 'server', password }]
      expect(await rotateWith(status)).toEqual({ isRenewed: false, given })
    },
  )

  it('fails with k3s.token-not-rotated if k3s returns HTTP 503 when muster tests the new server token', async () => {
    await expect(rotateWith(503)).rejects.toMatchObject({ problem: { code: 'k3s.token-not-rotated' } })
  })
})
