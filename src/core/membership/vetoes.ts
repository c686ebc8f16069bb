/** Decides from the features' vetoes whether a machine may leave or reboot. The plan checks the quorum separately. */
import type { NodeId } from '../base/ids.ts'
import { markInReason } from '../old-formats/plan.ts'
import type { Command, CommandAnswer } from '../plan/commands.ts'
import { no } from '../plan/commands.ts'

/** `reset` is `muster reset`, and `erase` is a factory reset. Nothing can veto the revocation of a stolen machine. */
export const DEPARTURE_KINDS = ['remove', 'replace', 'reset', 'erase'] as const

export interface Disruption {
  readonly kind: (typeof DEPARTURE_KINDS)[number] | 'reboot'
  readonly node: NodeId
}

export interface Veto {
  readonly message: string
  readonly hint: string
  /** The feature cannot tell whether data would be lost. Only this kind of veto can be overridden. */
  readonly isUnknown?: true
}

/** Returns how a command takes its first target out of the cluster, or null if features cannot veto the command. */
export function departureKindOf(command: Command, why: string | null): Disruption['kind'] | null {
  if (command.verb !== 'remove') return command.verb === 'replace' ? 'replace' : null
  return (command.reset ?? markInReason(why)) === undefined ? 'remove' : 'erase'
}

/** Returns null if the departure may go ahead. */
export function departureRefusal(vetoes: readonly Veto[], allowUnchecked: boolean): CommandAnswer | null {
  const veto = vetoes.find(({ isUnknown }) => !isUnknown) ?? (allowUnchecked ? undefined : vetoes[0])
  if (veto === undefined) return null
  const override = veto.isUnknown ? '; or add --allow-unchecked, and accept that data may be lost' : ''
  return no(`${veto.message}; nothing was changed`, `${veto.hint}${override}`)
}
