/** Reports halted, stalled and paused rollouts, and what running rollouts are waiting for. */

import type { NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, isSlotless } from '../consensus/heartbeats.ts'
import { awaitsReboot, rebootHint } from '../guarded-commands/awaited-reboot.ts'
import {
  imageRolloutCommandText,
  lostMachineHint,
  osTargetText,
  rolloutSnapshotHint,
} from '../os/os-problems.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import { settingsRolloutExitHint } from '../plan/revisions.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf } from '../plan/rollout.ts'
import { describeAbandonedApps, describeAwaitedApps, isAppsWaitOverdue } from '../rollouts/apps-wait.ts'
import { stallOf } from './stalled-rollouts.ts'

const HALTED_CODES = { settings: 'rollout.halted', image: 'os.halted', command: 'errand.halted' } as const
const PAUSED_CODES = { settings: 'rollout.paused', image: 'os.paused', command: 'errand.paused' } as const
const STALLED_CODES = { settings: 'rollout.stalled', image: 'os.stalled', command: 'errand.stalled' } as const

export const stalledRolloutKind = (code: string): RolloutKind | undefined =>
  ROLLOUT_KINDS.find((kind) => STALLED_CODES[kind] === code)

export const rolloutProblems = (view: StateAt, plan: Plan): HostProblem[] =>
  ROLLOUT_KINDS.flatMap((kind) => {
    const rollout = rolloutOf(plan, kind)
    const remainingNodes = rollout === null ? [] : listRemainingNodes(view, rollout)
    if (rollout?.state === 'halted') return [haltedProblem(view, plan, rollout, remainingNodes.length)]

    const stall = rollout === null ? undefined : stallOf(view.state, rollout)
    if (stall !== undefined) return [stalledProblem(view, plan, kind, stall.reason)]

    const awaitedApps = isAppsWaitOverdue(view.state, kind, view.now)
      ? describeAwaitedApps(view.state, kind)
      : null
    if (awaitedApps !== null) return [awaitedAppsProblem(plan, kind, awaitedApps)]

    const abandoned = rollout?.state === 'running' ? describeAbandonedApps(view.state, kind) : null
    if (abandoned !== null) return [stoppedWaitingProblem(plan, kind, abandoned)]
    return rollout?.state === 'paused' && remainingNodes.length > 0
      ? [pausedProblem(plan, rollout, remainingNodes.length)]
      : []
  })

/** Returns the machines that the rollout has yet to update. An image rollout skips machines without A/B slots. */
const listRemainingNodes = ({ state }: StateAt, { kind, left: remainingNodes }: Rollout): NodeId[] =>
  remainingNodes.filter((id) => kind !== 'image' || !isSlotless(state, id))

function haltedProblem(
  { state, now }: StateAt,
  plan: Plan,
  { kind, reason }: Rollout,
  remainingCount: number,
): HostProblem {
  const { act: lock } = plan
  const fix =
    kind === 'command' && lock !== null && awaitsReboot(state, plan, lock.node, now)
      ? `${rebootHint(nameOf(plan, lock.node), lock.attempt)}; then run`
      : 'fix that node and run'
  return {
    code: HALTED_CODES[kind],
    message: `the rollout of ${contentText(plan, kind)} is halted, and ${remainingCount} ${remainingCount === 1 ? 'node was' : 'nodes were'} not changed: ${reason ?? ''}`,
    hint: `${fix} ${resumeHint(plan, kind)}, or ${cancelHint(plan, kind)}`,
  }
}

function pausedProblem(plan: Plan, { kind, reason }: Rollout, remainingCount: number): HostProblem {
  return {
    code: PAUSED_CODES[kind],
    message: `the rollout of ${contentText(plan, kind)} is paused, ${remainingCount} ${remainingCount === 1 ? 'node is' : 'nodes are'} left${reason === null ? '' : `: ${reason}`}`,
    hint: `${resumeHint(plan, kind)} continues the rollout`,
  }
}

const awaitedAppsProblem = (plan: Plan, kind: RolloutKind, awaitedApps: string): HostProblem => ({
  code: 'rollout.apps',
  message: `the rollout of ${contentText(plan, kind)} is blocked while it waits for ${awaitedApps}`,
  hint: awaitedAppsHint(plan, kind),
})

const awaitedAppsHint = (plan: Plan, kind: RolloutKind): string =>
  `fix the problems that \`muster status\` shows for these apps. To continue without waiting for them, run \`muster rollout pause\`, then ${resumeHint(plan, kind)}`

const stalledProblem = ({ state }: StateAt, plan: Plan, kind: RolloutKind, reason: string): HostProblem => ({
  code: STALLED_CODES[kind],
  message: `the rollout of ${contentText(plan, kind)} has stopped making progress: ${reason}`,
  hint:
    describeAwaitedApps(state, kind) === null
      ? 'the rollout continues by itself once the cause is gone. `muster rollout status` shows what each machine waits for, and `muster node remove NAME` removes a machine that will not return'
      : awaitedAppsHint(plan, kind),
})

const stoppedWaitingProblem = (plan: Plan, kind: RolloutKind, subject: string): HostProblem => ({
  code: 'rollout.stopped-waiting',
  message: `the rollout of ${contentText(plan, kind)} has stopped waiting for ${subject}`,
  hint: 'the rollout goes on, because it may be the repair. If it is not, run `muster rollout pause`',
})

const resumeHint = (plan: Plan, kind: RolloutKind): string =>
  kind === 'image' ? imageRolloutCommandText(plan, 'resume') : '`muster rollout resume`'

function cancelHint(plan: Plan, kind: RolloutKind): string {
  const { os } = plan
  if (kind === 'settings') return settingsRolloutExitHint(plan)
  if (kind === 'command' || os === null) return 'end it with `muster rollout abort`'
  return os.isBack
    ? `${lostMachineHint(plan)}roll out another image with \`muster upgrade\``
    : `${lostMachineHint(plan)}roll all machines back with ${imageRolloutCommandText(plan, 'rollback')}${rolloutSnapshotHint(plan, os)}`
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
  const formatNames = (ids: readonly NodeId[]): string => ids.map((id) => nameOf(plan, id)).join(', ')
  return ROLLOUT_KINDS.flatMap((kind) => {
    const rollout = rolloutOf(plan, kind)
    if (rollout === null) return []

    const subject = contentText(plan, kind)
    const nodesInStep = rollout.under.map(({ node }) => node)
    const stepWaits =
      nodesInStep.length === 0
        ? []
        : [{ key: `${kind}.turn`, text: `${formatNames(nodesInStep)} to be healthy with ${subject}` }]

    // List the machines that the rollout has yet to reach. `muster run --all` skips unreachable machines.
    const remainingNodes = listRemainingNodes(view, rollout).filter(
      (id) => !nodesInStep.includes(id) && (kind !== 'command' || isAlive(view.state, id, view.now)),
    )
    if (rollout.state !== 'running' || remainingNodes.length === 0) return stepWaits
    return [
      ...stepWaits,
      { key: `${kind}.rollout`, text: `${subject} to reach ${formatNames(remainingNodes)}` },
    ]
  })
}
