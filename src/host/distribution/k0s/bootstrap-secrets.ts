/** Maintains the Secrets of k0s' join tokens. Servers create missing Secrets, and delete old ones after a rotation. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { type KubernetesApi, KubernetesApiError, secretPath } from '../kubernetes/api.ts'
import { nullOnStatus } from '../kubernetes/api-error.ts'
import { listObjects } from '../kubernetes/objects.ts'
import { joinTokensFailed } from '../kubernetes/problems/kubernetes-problems.ts'
import { metadataSchema, stringMap } from '../kubernetes/schemas.ts'
import { BOOTSTRAP_LABEL, bootstrapSecret, bootstrapToken } from './tokens.ts'

const NAMESPACE = 'kube-system'
const secretSchema = z.object({ metadata: metadataSchema, data: stringMap })

export async function ensureBootstrapSecrets(spec: KubernetesSpec, api: KubernetesApi): Promise<void> {
  const { secret, agentSecret, made: secretEpoch, renews } = spec
  // Do not write the join token Secrets until a running rollout has reached this server (`renews`). Before that, the
  // server may have old tokens, and would overwrite the new tokens that another server has written.
  if (!renews || secret === null || agentSecret === null) return

  const desiredSecrets = [
    bootstrapSecret('server', bootstrapToken('server', secret, secretEpoch)),
    bootstrapSecret('agent', bootstrapToken('agent', agentSecret, secretEpoch)),
  ]

  try {
    const options = { labelSelector: BOOTSTRAP_LABEL, isRequired: true }
    const listedSecrets = await listObjects(api, secretPath(NAMESPACE), secretSchema, options)
    const existingSecrets = listedSecrets.filter(({ metadata }) => BOOTSTRAP_LABEL in metadata.labels)

    for (const desired of desiredSecrets) {
      const existingSecret = existingSecrets.find(({ metadata }) => metadata.name === desired.metadata.name)
      // HTTP 409 means that another server has just created the Secret.
      if (existingSecret === undefined) {
        await nullOnStatus(409, api.request('POST', secretPath(NAMESPACE), desired))
      } else if (!isDeepStrictEqual(existingSecret.data, desired.data)) {
        await api.request('PUT', secretPath(NAMESPACE, desired.metadata.name), desired)
      }
    }

    const desiredNames = desiredSecrets.map(({ metadata }) => metadata.name)
    for (const { metadata } of existingSecrets) {
      if (!desiredNames.includes(metadata.name)) await api.delete(secretPath(NAMESPACE, metadata.name))
    }
  } catch (error) {
    if (error instanceof KubernetesApiError) throw joinTokensFailed('k0s', error.message)
    throw error
  }
}
