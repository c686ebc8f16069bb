/** Planted bugs in the list of revoked keys (rule 29). */
import type { Mutant } from './mutant.ts'

const common = { schedule: 'revoked-keys-', file: 'plan/changes/revoked-keys.ts' }

export const revokedKeyMutants: readonly Mutant[] = [
  {
    ...common,
    name: 'revoked keys: old settings authorize the key again',
    from: 'authorizedRevokedKey !== undefined',
    to: 'false',
  },
  {
    ...common,
    name: 'revoked keys: any change of the settings lifts a revocation',
    from: 'key !== reinstate',
    to: 'false',
  },
]
