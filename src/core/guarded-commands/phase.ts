/** Tracks the progress of a guarded command (`muster run`) on this node. */

import type { Millis } from '../base/ids.ts'
import type { Event } from '../events.ts'
import type { OwnLock, Plan } from '../plan/plan.ts'
import type { Durable, NodeState } from '../state.ts'

export interface GuardedCommandState {
  /**
   * The pending request of `muster run` to start its command. The command's process waits until the servers approve.
   */
  asking: (Extract<Event, { kind: 'errand.begin' }> & { readonly until: Millis }) | null
  /** When a command last asked to use this node's disruption lock. A lock that stays unused is released. */
  wanted: { readonly attempt: number; readonly at: Millis } | null
  waitsSince: { readonly attempt: number; readonly at: Millis } | null
  over: number | null
  /** When the `muster run` command exited, if it should reboot the machine and the reboot has not happened yet. */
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

/** The persisted decision that a `muster run` command has started, or will never start. */
export type GuardedCommandDecision = NonNullable<Durable['errand']>

export function guardedCommandDecision(
  { durable: { errand } }: NodeState,
  { era }: Plan,
  attempt: number,
): GuardedCommandDecision | null {
  return errand !== null && errand.era === era && errand.attempt === attempt ? errand : null
}

/**
 * Whether to ask the servers for permission to start a `muster run` command. False while a new OS image is selected for
 * the next boot, because a command that reboots would then upgrade the OS by accident.
 */
export const wantsGuardedCommandPermit = ({ errand, os }: NodeState, { attempt }: OwnLock): boolean =>
  errand.asking?.attempt === attempt && (os.facts?.armed ?? null) === null

export const commandRolloutStep = ({ act, errand }: Plan): OwnLock | null =>
  act?.kind === 'run' && errand?.attempt === act.attempt ? act : null

export function isOver({ boot, errand }: NodeState, begun: GuardedCommandDecision): boolean {
  const isAnotherBoot = boot !== null && begun.boot !== null && boot !== begun.boot
  return isAnotherBoot || errand.over === begun.attempt
}
