/** Tracks the progress of a guarded command (`muster run`) on this node. */

import { assertNever } from '../base/ids.ts'
import { isPermitted, ownLock } from '../locks/permits.ts'
import type { OwnLock, Plan } from '../plan/plan.ts'
import type { Durable, NodeState } from '../state.ts'
import type { GuardedCommandState } from './state.ts'

export const startGuardedCommand = (): GuardedCommandState => ({
  asking: null,
  wanted: null,
  waitsSince: null,
  ordered: null,
  over: null,
  ended: null,
  wellSince: null,
  restart: null,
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

/** Identifies the daemon's own requests for the disruption lock (core/own-restart.ts). */
export const OWN_RESTART = {
  request: 'own-restart',
  who: 'muster daemon',
  why: 'restart k3s to register its deleted Node',
} as const

export const isRestartLock = ({ act, history }: Plan): boolean =>
  act?.kind === 'run' && history.findLast(({ cause }) => cause === 'run')?.by?.who === OWN_RESTART.who

/**
 * Whether a server that awaits a restart may go down now. Any permitted use of the lock counts, because the server
 * releases no lock while its Node is missing.
 */
export function isRestartPermitted(state: NodeState, plan: Plan): boolean {
  const act = ownLock(state)
  if (state.distribution.awaitsRestart !== true || act === null || state.acts.result !== null) return false
  switch (act.kind) {
    case 'run':
      return guardedCommandDecision(state, plan, act.attempt)?.began === true
    case 'initialise':
    case 'join':
    case 'upgrade':
    case 'reboot':
    case 'reset':
      return isPermitted(state) || state.os.facts?.trial === act.attempt
    default:
      return assertNever(act)
  }
}
