/** How far a guarded command is (`muster run`). */

import type { Millis } from '../base/ids.ts'
import type { Event } from '../events.ts'
import type { OwnLock, Plan } from '../plan/plan.ts'
import type { Durable, NodeState } from '../state.ts'

export interface GuardedCommandState {
  /** Waits for permission, its process stopped. */
  asking: (Extract<Event, { kind: 'errand.begin' }> & { readonly until: Millis }) | null
  /** When a command last asked for this node's act, or the act was first seen. */
  wanted: { readonly attempt: number; readonly at: Millis } | null
  waitsSince: { readonly attempt: number; readonly at: Millis } | null
  over: number | null
  /** The process of a command that reboots is gone, and the machine is not going down. */
  ended: { readonly attempt: number; readonly at: Millis } | null
  wellSince: Millis | null
  verdict: { readonly attempt: number; readonly fault: string | null } | null
}

export const startGuardedCommand = (): GuardedCommandState => ({
  asking: null,
  wanted: null,
  waitsSince: null,
  over: null,
  ended: null,
  wellSince: null,
  verdict: null,
})

/** It began, or never will. */
export type GuardedCommandDecision = NonNullable<Durable['errand']>

export function guardedCommandDecision(
  { durable: { errand } }: NodeState,
  { era }: Plan,
  attempt: number,
): GuardedCommandDecision | null {
  return errand !== null && errand.era === era && errand.attempt === attempt ? errand : null
}

/** An armed image from an old turn is disarmed first: the command may reboot the machine. */
export const wantsGuardedCommandPermit = ({ errand, os }: NodeState, { attempt }: OwnLock): boolean =>
  errand.asking?.attempt === attempt && (os.facts?.armed ?? null) === null

export const commandRolloutStep = ({ act, errand }: Plan): OwnLock | null =>
  act?.kind === 'run' && errand?.attempt === act.attempt ? act : null

export function isOver({ boot, errand }: NodeState, begun: GuardedCommandDecision): boolean {
  const isAnotherBoot = boot !== null && begun.boot !== null && boot !== begun.boot
  return isAnotherBoot || errand.over === begun.attempt
}
