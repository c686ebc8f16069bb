/**
 * Sets and removes the bucket, the webhook and the heartbeat URL, and keeps every server's copy current (rule 27 of
 * docs/protocol.md).
 */
import { hexToBytes } from '@noble/hashes/utils.js'
import type { Plan } from '../plan.ts'
import { SEALED_NAMES, type SealedChange, type ServerSecrets, sealedIdOf } from '../sealed-settings.ts'
import { type CommandRefusal, refusal } from './refusal.ts'

export function changeSealedSetting(
  plan: Plan,
  { name, replaces, value }: SealedChange,
): Pick<Plan, 'secrets'> | CommandRefusal {
  if (replaces !== sealedIdOf(plan, name)) {
    return refusal(
      `somebody else changed the ${name} in the meantime`,
      'see `muster history`, and run the command again',
    )
  }

  const secrets: ServerSecrets[] = []
  for (const { copies: currentCopies = {}, ...server } of plan.secrets) {
    const { [name]: _, ...otherCopies } = currentCopies
    const copy = value?.copies.find(({ node }) => node === server.node)
    if (value === null) {
      secrets.push({ ...server, copies: otherCopies })
    } else if (copy === undefined) {
      return refusal(`a server was added while the ${name} was being tested`, 'run the command again')
    } else {
      const copies = { ...otherCopies, [name]: { id: value.id, sealed: hexToBytes(copy.sealed) } }
      secrets.push({ ...server, copies })
    }
  }
  return { secrets }
}

/** Whether a new server's copies are of the plan's current values. A setting can change while a promotion is queued. */
export const hasCurrentCopies = (plan: Plan, { copies }: ServerSecrets): boolean =>
  SEALED_NAMES.every((name) => (copies?.[name]?.id ?? null) === sealedIdOf(plan, name))
