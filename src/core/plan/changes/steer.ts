/**
 * Applies the `muster rollout` subcommands to the plan. Only image rollouts support all of them: settings are reverted
 * by a new rollout, and a command cannot be undone.
 */

import { assertNever } from '../../base/ids.ts'
import { has } from '../../base/levels.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Command } from '../commands.ts'
import { DEFERRABLE_KINDS, isDeferred, onlyAgentsLeft } from '../deferral.ts'
import type { RolloutPolicy } from '../os.ts'
import type { Plan } from '../plan.ts'
import { settingsWayOut } from '../revisions.ts'
import { restoreError, snapshotToTake } from '../rollback-restore.ts'
import { type Rollout, type RolloutKind, rolloutOf, storeRollout } from '../rollout.ts'
import { abandonSnapshot } from './datastore.ts'
import { beginOsRollback, downtimeError, upgradeError } from './os.ts'
import { type CommandRefusal, refusal } from './refusal.ts'
import { paused, resumed } from './rollout.ts'

type Steering = Omit<Extract<Command, { verb: 'rollout' }>, 'verb'>
export type SteeringCommand = Steering['to']

export function steer(
  plan: Plan,
  { kind: named, to, limits, restoreSnapshot }: Steering,
  shown?: RolloutKind,
): Partial<Plan> | CommandRefusal {
  const kind = shown ?? targetKind(plan, named, to)
  const asked = withoutUndefined(limits ?? {})
  if (kind === 'settings' && to !== 'rollback' && rolloutOf(plan, kind) === null) {
    return refuse('no rollout is under way')
  }
  const unknown = kind === 'image' ? null : unsupportedError(plan, kind, to, asked)
  if (unknown !== null) return unknown
  const on = kind === 'image' ? withLimits(plan, asked) : plan
  const rollout = rolloutOf(on, kind)
  if (rollout === null) return refuse('no rollout is under way')
  if (rollout.state === 'aborted' && (to === 'resume' || to === 'limit')) {
    return refuse('the rollout was aborted: start a new one')
  }
  switch (to) {
    case 'pause':
    case 'resume': {
      const steered = to === 'pause' ? paused(rollout) : resumed(rollout)
      return steered === null ? refuse(`the rollout is already ${rollout.state}`) : storeRollout(on, steered)
    }
    case 'limit': {
      if (kind !== 'image') return storeRollout(on, { ...rollout, acceptDowntime: true })
      const error = downtimeError(on, rollout)
      return error === null ? storeRollout(on, rollout) : refuse(error)
    }
    case 'abort':
      return abort(on, rollout)
    case 'rollback': {
      const back = beginOsRollback(on, restoreSnapshot === true)
      if (typeof back === 'string') return refuse(back)
      const error = upgradeError(on, back)
      return error === null ? { os: back } : refuse(error)
    }
    default:
      return assertNever(to)
  }
}

const refuse = (error: string): CommandRefusal => refusal(error, 'see `muster rollout status`')

/** Selects the rollout that a `muster rollout` command applies to. `--os` always selects the OS rollout. */
function targetKind(plan: Plan, named: Steering['kind'], to: SteeringCommand): RolloutKind {
  if (named === 'os') return 'image'
  const unfinished = DEFERRABLE_KINDS.filter((kind) => rolloutOf(plan, kind) !== null)
  const [first = plan.os === null ? 'settings' : 'image'] = unfinished
  if (!has(plan, 'cause.defer') || (to === 'abort' && first === 'command')) return first

  // Several rollouts can be unfinished. Prefer one that is not deferred, and that the command can change.
  const deferred = unfinished.filter((kind) => isDeferred(plan, kind))
  const active = unfinished.filter((kind) => !deferred.includes(kind))
  const candidates =
    active.length === 0 && isImageAhead(plan) ? (['image'] as const) : [...active, ...deferred]

  const isFit = (kind: RolloutKind): boolean =>
    (rolloutOf(plan, kind)?.state === 'running') === (to !== 'resume')

  return candidates.find(isFit) ?? candidates[0] ?? first
}

/** Whether the OS rollout is stopped, or has a machine left for which no deferred rollout waits. */
function isImageAhead(plan: Plan): boolean {
  const image = rolloutOf(plan, 'image')
  if (image === null || image.state === 'aborted') return false
  const absent = DEFERRABLE_KINDS.flatMap((kind) => onlyAgentsLeft(plan, kind))
  return image.state !== 'running' || image.left.some((id) => !absent.includes(id))
}

function unsupportedError(
  plan: Plan,
  kind: 'settings' | 'command',
  to: SteeringCommand,
  { acceptDowntime, ...others }: Partial<RolloutPolicy>,
): CommandRefusal | null {
  const isLimit = to === 'limit'
  if (to === 'pause' || to === 'resume' || (to === 'abort' && kind === 'command')) return null
  if (isLimit && acceptDowntime === true && Object.keys(others).length === 0) return null
  const what = `\`${to}\`${isLimit ? ', except for --accept-downtime' : ''}`
  return kind === 'command'
    ? refusal(
        `a \`muster run --all\` rollout does not support ${what}`,
        `\`muster rollout abort\` cancels the rollout${plan.os === null ? '' : '; add `--os` to select the last OS upgrade instead'}`,
      )
    : refusal(
        `a settings rollout does not support ${what}`,
        `${settingsWayOut(plan)}${plan.os === null ? '' : '; add `--os` if you mean the operating system’s rollout'}`,
      )
}

const withLimits = (plan: Plan, limits: Partial<RolloutPolicy>): Plan =>
  plan.os === null ? plan : { ...plan, os: { ...plan.os, policy: { ...plan.os.policy, ...limits } } }

function abort(plan: Plan, rollout: Rollout): Partial<Plan> | CommandRefusal {
  if (rollout.state === 'aborted') return refuse('the rollout was already aborted')
  const aborted = { ...rollout, state: 'aborted', reason: null } as const
  if (rollout.kind !== 'image') return storeRollout(plan, aborted)
  // Refuse to abort an OS rollback that has restored an etcd snapshot, until all servers have rolled back. Aborting
  // during the restore itself is allowed, because a corrupt snapshot would otherwise block the cluster forever.
  const error = snapshotToTake(plan) === null ? restoreError(plan) : null
  if (error !== null) return refuse(error)
  const withoutRestore = { ...plan, os: plan.os && { ...plan.os, restore: null } }
  return { ...storeRollout(withoutRestore, aborted), ...abandonSnapshot(plan) }
}
