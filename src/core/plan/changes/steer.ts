/**
 * Applies the `muster rollout` subcommands to the plan. Only image rollouts support all of them: settings are reverted
 * by a new rollout, and a command cannot be undone.
 */

import { assertNever } from '../../base/ids.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Command } from '../commands.ts'
import type { RolloutPolicy } from '../os.ts'
import type { Plan } from '../plan.ts'
import { settingsUnderWay } from '../revisions.ts'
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
): Partial<Plan> | CommandRefusal {
  const kind = targetKind(plan, named)
  const asked = withoutUndefined(limits ?? {})
  if (kind === 'settings' && to !== 'rollback' && rolloutOf(plan, kind) === null)
    return refuse('no rollout is under way')
  const unknown = kind === 'image' ? null : unsupportedError(plan, kind, to, asked)
  if (unknown !== null) return unknown
  const on = kind === 'image' ? withLimits(plan, asked) : plan
  const rollout = rolloutOf(on, kind)
  if (rollout === null) return refuse('no rollout is under way')
  if (rollout.state === 'aborted' && (to === 'resume' || to === 'limit'))
    return refuse('the rollout was aborted: start a new one')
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
function targetKind(plan: Plan, named: Steering['kind']): RolloutKind {
  if (named === 'os') return 'image'
  if (plan.errand !== undefined) return 'command'
  return settingsUnderWay(plan) !== null || plan.os === null ? 'settings' : 'image'
}

function unsupportedError(
  { os }: Plan,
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
        '`muster rollout abort` cancels the rollout; add `--os` to select the last OS upgrade instead',
      )
    : refusal(
        `a settings rollout does not support ${what}`,
        `\`muster rollout rollback --settings\` restores the previous settings${os === null ? '' : '; add `--os` if you mean the operating system’s rollout'}`,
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
