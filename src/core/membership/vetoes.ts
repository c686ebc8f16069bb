/** Lets features veto the removal or reboot of a machine. The quorum and the machine's data are checked separately. */

import type { NodeId } from '../base/ids.ts'
import type { Explanation } from '../base/problem.ts'
import { resetIdInReason } from '../old-formats/plan.ts'
import type { Command, CommandAnswer } from '../plan/commands.ts'
import { refusedAnswer } from '../plan/commands.ts'

/** The ways in which a machine leaves the cluster or its role. `reset` is `muster reset`, and `erase` is a factory reset. */
export const DEPARTURE_KINDS = ['remove', 'replace', 'reset', 'erase', 'demote', 'revoke'] as const
export type DepartureKind = (typeof DEPARTURE_KINDS)[number]

/** A demoted server stays in the cluster, and nothing may prevent locking out a stolen machine, so neither is vetoed. */
export interface Disruption {
  readonly kind: Exclude<DepartureKind, 'demote' | 'revoke'> | 'reboot'
  readonly node: NodeId
}

export interface Veto extends Explanation {
  /** Set if muster could not check whether data would be lost. `--allow-unchecked` overrides only such a refusal. */
  readonly isUnknown?: true
}

const UNCHECKED_OVERRIDE_HINT = 'or add --allow-unchecked, and accept that data may be lost'

/** Returns how a command takes a machine out of service, or null if nothing may hold the command up. */
export function departureKindOf(command: Command, reason: string | null): DepartureKind | null {
  if (command.verb === 'replace' || command.verb === 'demote') return command.verb
  if (command.verb !== 'remove') return null
  return (command.reset ?? resetIdInReason(reason)) === undefined ? 'remove' : 'erase'
}

/** Returns the error for a vetoed removal of a machine, or null if the removal may proceed. */
export function departureRefusal(vetoes: readonly Veto[], allowUnchecked: boolean): CommandAnswer | null {
  const veto = vetoes.find(({ isUnknown }) => !isUnknown) ?? (allowUnchecked ? undefined : vetoes[0])
  if (veto === undefined) return null

  const override = veto.isUnknown ? `; ${UNCHECKED_OVERRIDE_HINT}` : ''
  return refusedAnswer(`${veto.message}; nothing was changed`, `${veto.hint}${override}`)
}
