/** Calls k3s' supervisor API, which shares the API server's port, to manage the CA, tokens and node passwords. */
import { connectKubernetes, type KubernetesApi, secretPath } from '../kubernetes/api.ts'

/** Fetches k3s' CA certificates. The connection is unverified, so trust the result only over loopback. */
export const fetchCaCertificates = (api: KubernetesApi): Promise<string> => api.request('GET', '/cacerts')

/** Rotates k3s' server token. Each server uses the new token after its next restart. */
export async function rotateToken(
  api: Pick<KubernetesApi, 'request'>,
  password: string,
  newToken: string,
): Promise<void> {
  await api.request('PUT', '/v1-k3s/token', { newToken }, { user: 'server', password })
}

export const deleteNodePassword = (api: KubernetesApi, node: string): Promise<boolean> =>
  api.delete(secretPath('kube-system', `${node}.node-password.k3s`))

export async function answersPing(url: string): Promise<boolean> {
  const api = connectKubernetes(url, null)
  try {
    return await api.isHealthy('/ping')
  } finally {
    api.close()
  }
}
