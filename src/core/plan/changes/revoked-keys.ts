/** Records and lifts revocations, and refuses settings that authorize a revoked key (rule 29 of docs/protocol.md). */
import type { ClusterSettings } from '../../base/settings.ts'
import type { Command } from '../commands.ts'
import type { Plan } from '../plan.ts'
import { authorizedAmong, REVOKED_KEYS_MAX } from '../revoked-keys.ts'
import { type CommandRefusal, refusal } from './refusal.ts'

/** @param settings the cluster settings after the command */
export function changeRevokedKeys(
  plan: Pick<Plan, 'revokedKeys'>,
  settings: ClusterSettings,
  { revoke = [], reinstate }: Extract<Command, { verb: 'config' }>,
): Pick<Plan, 'revokedKeys'> | CommandRefusal {
  if (plan.revokedKeys === undefined && revoke.length === 0) return {}

  const stillRevoked = (plan.revokedKeys ?? []).filter((key) => key !== reinstate)
  const revokedKeys = [...new Set([...stillRevoked, ...revoke])]

  const [authorizedRevokedKey] = authorizedAmong(settings, revokedKeys)
  if (authorizedRevokedKey !== undefined) {
    return refusal(
      `the key ${authorizedRevokedKey} has been revoked`,
      `remove it from \`operators\`. If the key is safe, \`muster operator add ${authorizedRevokedKey}\` lifts the revocation`,
    )
  }
  if (revokedKeys.length > REVOKED_KEYS_MAX) {
    return refusal(
      `a cluster can remember at most ${REVOKED_KEYS_MAX} revoked keys`,
      'remove the key with `muster operator remove` instead',
    )
  }

  return { revokedKeys }
}
