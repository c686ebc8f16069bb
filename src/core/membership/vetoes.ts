/** Lets features, such as volumes, veto the removal or reboot of a machine. The quorum is checked separately. */

import type { NodeId } from '../base/ids.ts'
import type { Explanation } from '../base/problem.ts'
import { resetIdInReason } from '../old-formats/plan.ts'
import type { Command, CommandAnswer } from '../plan/commands.ts'
import { refusedAnswer } from '../plan/commands.ts'

/**
 * The ways of leaving the cluster that can be vetoed. `reset` is `muster reset`, and `erase` is a factory reset.
 * Revocation is not listed, because nothing may prevent locking out a stolen machine.
 */
export const DEPARTURE_KINDS = ['remove', 'replace', 'reset', 'erase'] as const

export interface Disruption {
  readonly kind: (typeof DEPARTURE_KINDS)[number] | 'reboot'
  readonly node: NodeId
}

export interface Veto extends Explanation {
  /** Set if muster could not check whether data would be lost. `--allow-unchecked` overrides only such a refusal. */
  readonly isUnknown?: true
}

/** Returns how a command takes a machine out of the cluster, or null if the command cannot be vetoed. */
export function departureKindOf(command: Command, reason: string | null): Disruption['kind'] | null {
  if (command.verb !== 'remove') return command.verb === 'replace' ? 'replace' : null
  return (command.reset ?? resetIdInReason(reason)) === undefined ? 'remove' : 'erase'
}

/** Returns the error for a vetoed removal of a machine, or null if the removal may proceed. */
export function departureRefusal(vetoes: readonly Veto[], allowUnchecked: boolean): CommandAnswer | null {
  const veto = vetoes.find(({ isUnknown }) => !isUnknown) ?? (allowUnchecked ? undefined : vetoes[0])
  if (veto === undefined) return null

  const override = veto.isUnknown ? '; or add --allow-unchecked, and accept that data may be lost' : ''
  return refusedAnswer(`${veto.message}; nothing was changed`, `${veto.hint}${override}`)
}
