/** Rotates k3s' server token through k3s' API, because `k3s token rotate` would expose the tokens in `ps`. */
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { type KubernetesApi, KubernetesApiError } from '../kubernetes/api.ts'
import { tokenNotRotated } from '../kubernetes/problems/kubernetes-problems.ts'
import { rotateToken } from './supervisor-api.ts'
import { serverPassword } from './tokens.ts'

/** Rotates the server token if needed. Returns false if k3s must restart to use the new token. */
export async function ensureNewToken(
  spec: KubernetesSpec,
  api: Pick<KubernetesApi, 'request'>,
): Promise<boolean> {
  const { secret, otherSecret, made: secretEpoch, renews } = spec
  // `otherSecret` is set only during a rotation. `renews` is false while this server must keep the old secret.
  if (!renews || secret === null || otherSecret === null) return true

  const desiredPassword = serverPassword(secret, secretEpoch)
  const previousPassword = serverPassword(otherSecret, secretEpoch)
  try {
    if (await acceptsPassword(api, desiredPassword)) return true
    await rotateToken(api, previousPassword, desiredPassword)
  } catch (error) {
    if (error instanceof KubernetesApiError) throw tokenNotRotated('k3s', error.message)
    throw error
  }
  return false
}

/** Tests a server token's password against k3s. With an external datastore, k3s answers a valid one with HTTP 400. */
export async function acceptsPassword(
  api: Pick<KubernetesApi, 'request'>,
  password: string,
): Promise<boolean> {
  try {
    await api.request('GET', '/v1-k3s/server-bootstrap', null, { user: 'server', password })
    return true
  } catch (error) {
    if (!(error instanceof KubernetesApiError) || error.status === null) throw error
    if (error.status === 400) return true
    if (error.status === 401 || error.status === 403) return false
    throw error
  }
}
