/** Warns about cluster settings that were encrypted in their file, because the cluster does not keep them secret. */
import { isDeepStrictEqual } from 'node:util'
import type { HostProblem } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { redactedCopy } from '../manifest/ciphertext.ts'
import { decryptedSoFar } from '../reading/decrypting.ts'
import { withoutSecrets } from '../reading/secrecy.ts'
import { clusterKeys } from './cluster-keys.ts'

export function decryptedSettingsAdvice(cluster: ClusterSettings): HostProblem[] {
  const exposedKeys = Object.entries(clusterKeys(cluster, withoutSecrets))
    .filter(([, value]) => !isDeepStrictEqual(redactedCopy(value, decryptedSoFar()), value))
    .map(([key]) => key)
  if (exposedKeys.length === 0) return []

  return [
    {
      code: 'config.secret-readable',
      message: `read-only keys can read the cluster’s settings, including the decrypted values of ${exposedKeys.join(', ')}`,
      hint: 'keep secrets in an app’s Secret, and select the values to encrypt with `encrypted_regex` in .sops.yaml',
    },
  ]
}
