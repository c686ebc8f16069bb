/**
 * Applies the `muster rollout` subcommands to the plan. Only image rollouts support all of them: settings are reverted
 * by a new rollout, and a command cannot be undone.
 */

import { assertNever } from '../../base/ids.ts'
import { supportsField } from '../../base/levels.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Command } from '../commands.ts'
import { DEFERRABLE_KINDS, isDeferred, onlyAgentsLeft } from '../deferral.ts'
import type { RolloutPolicy } from '../os.ts'
import type { Plan } from '../plan.ts'
import { settingsRolloutExitHint } from '../revisions.ts'
import { snapshotBeingRestored, snapshotRestoreError } from '../rollback-restore.ts'
import { type Rollout, type RolloutKind, rolloutOf, storeRollout } from '../rollout.ts'
import { cancelSnapshotRestore } from './datastore.ts'
import { beginOsRollback, downtimeError, osUpgradeError } from './os.ts'
import { type CommandRefusal, refusal } from './refusal.ts'
import { pausedRollout, resumedRollout } from './rollout.ts'

type RolloutControl = Omit<Extract<Command, { verb: 'rollout' }>, 'verb'>
export type RolloutControlCommand = RolloutControl['to']

export function controlRollout(
  plan: Plan,
  { kind: requestedKind, to: command, limits, restoreSnapshot }: RolloutControl,
  displayedKind?: RolloutKind,
): Partial<Plan> | CommandRefusal {
  const kind = displayedKind ?? targetKind(plan, requestedKind, command)
  const requestedLimits = withoutUndefined(limits ?? {})
  if (kind === 'settings' && command !== 'rollback' && rolloutOf(plan, kind) === null) {
    return refuse('no rollout is under way')
  }

  const unsupported = kind === 'image' ? null : unsupportedError(plan, kind, command, requestedLimits)
  if (unsupported !== null) return unsupported

  const limitedPlan = kind === 'image' ? withLimits(plan, requestedLimits) : plan
  const rollout = rolloutOf(limitedPlan, kind)
  if (rollout === null) return refuse('no rollout is under way')
  if (rollout.state === 'aborted' && (command === 'resume' || command === 'limit')) {
    return refuse('the rollout was aborted: start a new one')
  }

  switch (command) {
    case 'pause':
    case 'resume': {
      const updatedRollout = command === 'pause' ? pausedRollout(rollout) : resumedRollout(rollout)
      return updatedRollout === null
        ? refuse(`the rollout is already ${rollout.state}`)
        : storeRollout(limitedPlan, updatedRollout)
    }
    case 'limit': {
      if (kind !== 'image') return storeRollout(limitedPlan, { ...rollout, acceptDowntime: true })
      const error = downtimeError(limitedPlan, rollout)
      return error === null ? storeRollout(limitedPlan, rollout) : refuse(error)
    }
    case 'abort':
      return abortRollout(limitedPlan, rollout)
    case 'rollback': {
      const rollback = beginOsRollback(limitedPlan, restoreSnapshot === true)
      if (typeof rollback === 'string') return refuse(rollback)
      const error = osUpgradeError(limitedPlan, rollback)
      return error === null ? { os: rollback } : refuse(error)
    }
    default:
      return assertNever(command)
  }
}

const refuse = (error: string): CommandRefusal => refusal(error, 'see `muster rollout status`')

/** Selects the rollout that a `muster rollout` command applies to. `--os` always selects the OS rollout. */
export function targetKind(
  plan: Plan,
  requestedKind: RolloutControl['kind'],
  command: RolloutControlCommand,
): RolloutKind {
  if (requestedKind === 'os') return 'image'

  const unfinished = DEFERRABLE_KINDS.filter((kind) => rolloutOf(plan, kind) !== null)
  const [firstKind = plan.os === null ? 'settings' : 'image'] = unfinished
  if (!supportsField(plan, 'cause.defer') || (command === 'abort' && firstKind === 'command')) {
    return firstKind
  }

  // Several rollouts can be unfinished. Prefer one that is not deferred, and that the command can change.
  const deferred = unfinished.filter((kind) => isDeferred(plan, kind))
  const active = unfinished.filter((kind) => !deferred.includes(kind))
  const candidates =
    active.length === 0 && isImageRolloutPreferred(plan) ? (['image'] as const) : [...active, ...deferred]

  // `resume` prefers a rollout that is not running, and every other command prefers a running one.
  const isApplicable = (kind: RolloutKind): boolean =>
    (rolloutOf(plan, kind)?.state === 'running') === (command !== 'resume')

  return candidates.find(isApplicable) ?? candidates[0] ?? firstKind
}

/** Whether the OS rollout is stopped, or has a machine left for which no deferred rollout waits. */
function isImageRolloutPreferred(plan: Plan): boolean {
  const imageRollout = rolloutOf(plan, 'image')
  if (imageRollout === null || imageRollout.state === 'aborted') return false

  const awaitedAgents = DEFERRABLE_KINDS.flatMap((kind) => onlyAgentsLeft(plan, kind))
  return imageRollout.state !== 'running' || imageRollout.left.some((id) => !awaitedAgents.includes(id))
}

function unsupportedError(
  plan: Plan,
  kind: 'settings' | 'command',
  command: RolloutControlCommand,
  { acceptDowntime, ...otherLimits }: Partial<RolloutPolicy>,
): CommandRefusal | null {
  const isLimit = command === 'limit'
  if (command === 'pause' || command === 'resume' || (command === 'abort' && kind === 'command')) return null
  if (isLimit && acceptDowntime === true && Object.keys(otherLimits).length === 0) return null

  const commandText = `\`${command}\`${isLimit ? ', except for --accept-downtime' : ''}`
  return kind === 'command'
    ? refusal(
        `a \`muster run --all\` rollout does not support ${commandText}`,
        `\`muster rollout abort\` cancels the rollout${plan.os === null ? '' : '; add `--os` to select the last OS upgrade instead'}`,
      )
    : refusal(
        `a settings rollout does not support ${commandText}`,
        `${settingsRolloutExitHint(plan)}${plan.os === null ? '' : '; add `--os` if you mean the operating system’s rollout'}`,
      )
}

const withLimits = (plan: Plan, limits: Partial<RolloutPolicy>): Plan =>
  plan.os === null ? plan : { ...plan, os: { ...plan.os, policy: { ...plan.os.policy, ...limits } } }

function abortRollout(plan: Plan, rollout: Rollout): Partial<Plan> | CommandRefusal {
  if (rollout.state === 'aborted') return refuse('the rollout was already aborted')
  const aborted = { ...rollout, state: 'aborted', reason: null } as const
  if (rollout.kind !== 'image') return storeRollout(plan, aborted)

  // Refuse to abort an OS rollback that has restored an etcd snapshot, until all servers have rolled back. Aborting
  // during the restore itself is allowed, because a corrupt snapshot would otherwise block the cluster forever.
  const error = snapshotBeingRestored(plan) === null ? snapshotRestoreError(plan) : null
  if (error !== null) return refuse(error)

  const planWithoutRestore = { ...plan, os: plan.os && { ...plan.os, restore: null } }
  return { ...storeRollout(planWithoutRestore, aborted), ...cancelSnapshotRestore(plan) }
}
