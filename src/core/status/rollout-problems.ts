/** Reports halted and paused rollouts, and what running rollouts are waiting for. */

import type { NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, isSlotless } from '../consensus/heartbeats.ts'
import { awaitsReboot, rebootHint } from '../guarded-commands/awaited-reboot.ts'
import { imageRolloutCommandText, lostText, osTargetText, savedText } from '../os/os-problems.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import { settingsWayOut } from '../plan/revisions.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf } from '../plan/rollout.ts'
import { appsAbandoned, appsAwaited, isAwaitedLong } from '../rollouts/apps-wait.ts'

export const rolloutProblems = (view: StateAt, plan: Plan): HostProblem[] =>
  ROLLOUT_KINDS.flatMap((kind) => {
    const rollout = rolloutOf(plan, kind)
    const left = rollout === null ? [] : leftIn(view, rollout)
    if (rollout?.state === 'halted') return [halted(view, plan, rollout, left.length)]
    const apps = isAwaitedLong(view.state, kind, view.now) ? appsAwaited(view.state, kind) : null
    if (apps !== null) return [awaitsApps(plan, kind, apps)]
    const abandoned = rollout?.state === 'running' ? appsAbandoned(view.state, kind) : null
    if (abandoned !== null) return [stoppedWaiting(plan, kind, abandoned)]
    return rollout?.state === 'paused' && left.length > 0 ? [paused(plan, rollout, left.length)] : []
  })

/** Returns the machines that the rollout has yet to update. An image rollout skips machines without A/B slots. */
const leftIn = ({ state }: StateAt, { kind, left }: Rollout): NodeId[] =>
  left.filter((id) => kind !== 'image' || !isSlotless(state, id))

function halted({ state, now }: StateAt, plan: Plan, { kind, reason }: Rollout, left: number): HostProblem {
  const { act } = plan
  const fix =
    kind === 'command' && act !== null && awaitsReboot(state, plan, act.node, now)
      ? `${rebootHint(nameOf(plan, act.node), act.attempt)}; then run`
      : 'fix that node and run'
  return {
    code: kind === 'settings' ? 'rollout.halted' : kind === 'image' ? 'os.halted' : 'errand.halted',
    severity: 'error',
    message: `the rollout of ${contentText(plan, kind)} is halted, and ${left} ${left === 1 ? 'node was' : 'nodes were'} not changed: ${reason ?? ''}`,
    hint: `${fix} ${resumeHint(plan, kind)}, or ${cancelHint(plan, kind)}`,
  }
}

function paused(plan: Plan, { kind, reason }: Rollout, left: number): HostProblem {
  return {
    code: kind === 'settings' ? 'rollout.paused' : kind === 'image' ? 'os.paused' : 'errand.paused',
    severity: 'info',
    message: `the rollout of ${contentText(plan, kind)} is paused, ${left} ${left === 1 ? 'node is' : 'nodes are'} left${reason === null ? '' : `: ${reason}`}`,
    hint: `${resumeHint(plan, kind)} continues the rollout`,
  }
}

const awaitsApps = (plan: Plan, kind: RolloutKind, apps: string): HostProblem => ({
  code: 'rollout.apps',
  severity: 'warning',
  message: `the rollout of ${contentText(plan, kind)} is blocked while it waits for ${apps}`,
  hint: `fix the problems that \`muster status\` shows for these apps. To continue without waiting for them, run \`muster rollout pause\`, then ${resumeHint(plan, kind)}`,
})

const stoppedWaiting = (plan: Plan, kind: RolloutKind, what: string): HostProblem => ({
  code: 'rollout.stopped-waiting',
  severity: 'warning',
  message: `the rollout of ${contentText(plan, kind)} has stopped waiting for ${what}`,
  hint: 'the rollout goes on, because it may be the repair. If it is not, run `muster rollout pause`',
})

const resumeHint = (plan: Plan, kind: RolloutKind): string =>
  kind === 'image' ? imageRolloutCommandText(plan, 'resume') : '`muster rollout resume`'

function cancelHint(plan: Plan, kind: RolloutKind): string {
  const { os } = plan
  if (kind === 'settings') return settingsWayOut(plan)
  if (kind === 'command' || os === null) return 'end it with `muster rollout abort`'
  return os.isBack
    ? `${lostText(plan)}roll out another image with \`muster upgrade\``
    : `${lostText(plan)}roll all machines back with ${imageRolloutCommandText(plan, 'rollback')}${savedText(plan, os)}`
}

function contentText({ settings, rollout, os }: Plan, kind: RolloutKind): string {
  // Omit the command line, which may contain secrets, because this text also appears in logs and alerts.
  if (kind === 'command') return 'the command'
  if (kind === 'image') return os === null ? '' : osTargetText(os)
  return `${settings.k3s?.version ?? `${settings.distribution}’ settings`} (revision ${rollout?.number ?? 0})`
}

export function waitingForRollouts(
  view: StateAt,
  plan: Plan,
): { readonly key: string; readonly text: string }[] {
  const named = (ids: readonly NodeId[]): string => ids.map((id) => nameOf(plan, id)).join(', ')
  return ROLLOUT_KINDS.flatMap((kind) => {
    const rollout = rolloutOf(plan, kind)
    if (rollout === null) return []
    const what = contentText(plan, kind)
    const under = rollout.under.map(({ node }) => node)
    const steps =
      under.length === 0 ? [] : [{ key: `${kind}.turn`, text: `${named(under)} to be healthy with ${what}` }]
    // List the machines that the rollout has yet to reach. `muster run --all` skips unreachable machines.
    const left = leftIn(view, rollout).filter(
      (id) => !under.includes(id) && (kind !== 'command' || isAlive(view.state, id, view.now)),
    )
    if (rollout.state !== 'running' || left.length === 0) return steps
    return [...steps, { key: `${kind}.rollout`, text: `${what} to reach ${named(left)}` }]
  })
}
