/**
 * Warns when a command that should reboot its machine has succeeded, but the machine is still up. Only that machine can
 * detect this, so it sends the warning to its peers (status/shared-problems.ts).
 */
import type { Millis, NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import { SHARED_PROBLEM_TTL_MS } from '../base/timing.ts'
import { localLock } from '../locks/permits.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

const NO_REBOOT_CODE = 'act.no-reboot'

/** How long to wait before warning that a machine has not rebooted. A script may delay the reboot by seconds. */
export const REBOOT_GRACE_MS = 20_000

export function missingRebootProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const { exitBeforeReboot: exit } = state.guardedCommand
  if (exit === null || exit.attempt !== localLock(state)?.attempt) return []
  if (state.guardedCommand.endedLockId === exit.attempt || now - exit.at < REBOOT_GRACE_MS) return []

  const name = nameOf(plan, state.id)
  return [
    {
      code: NO_REBOOT_CODE,
      message: `the command has ended, but the expected reboot has not happened; other disruptive operations wait for ${name} to reboot`,
      hint: rebootHint(name, exit.attempt),
    },
  ]
}

export const rebootHint = (name: string, lockId: number): string =>
  `reboot ${name}; if it needs no reboot, run \`muster lock break ${lockId}\``

/** Whether the machine holds the lock for a command that has ended without its expected reboot. */
export function awaitsReboot(state: NodeState, plan: Plan, id: NodeId, now: Millis): boolean {
  if (id === state.id) return missingRebootProblems(state, plan, now).length > 0

  const report = state.sharedProblems.byPeer.get(id)
  return (
    plan.act?.node === id &&
    report?.problem.code === NO_REBOOT_CODE &&
    now - report.at < SHARED_PROBLEM_TTL_MS
  )
}
