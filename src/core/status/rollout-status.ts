/**
 * Builds the rollout status: what each machine is doing or waiting for.
 *
 * In the result, `beside` is the OS rollout if another rollout occupies `rollout`. The plan stores a `muster run --all`
 * as `errand`.
 */

import { sortedBy } from '../base/codec.ts'
import type { NodeId } from '../base/ids.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, isSlotless } from '../consensus/heartbeats.ts'
import { awaitsReboot } from '../guarded-commands/awaited-reboot.ts'
import { imageRolloutCommandText, osTargetText } from '../os/os-problems.ts'
import { formatRedactedCommand } from '../plan/command-rollout.ts'
import { DEFERRABLE_KINDS, isDeferred } from '../plan/deferral.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import type { RolloutKind } from '../plan/rollout.ts'
import { parseRolloutStopReason } from '../plan/rollout-reason.ts'
import { isNodeReady, stageText } from '../rollouts/node-reports.ts'
import { awaitsWindow } from '../rollouts/os-rollout.ts'
import { nextRolloutNode, type RolloutStrategy, rolloutWaitReason } from '../rollouts/rollout-steps.ts'
import { buildStrategy } from '../rollouts/strategies.ts'
import { servingReportOf } from '../serving/state.ts'
import { imagePreparation, imageStepText } from './image-progress.ts'
import { lastCommandRollout } from './last-command-rollout.ts'
import type { StatusDocument, StatusRollout } from './status.ts'

type MachineStatus = Pick<StatusRollout['nodes'][number], 'state' | 'detail' | 'isScheduled'>

/** Selects the rollout to show: the most urgent one, or else the last image or command rollout, whichever is newer. */
export function buildRolloutStatuses(
  view: StateAt,
  plan: Plan,
): Pick<StatusDocument, 'rollout' | 'beside' | 'otherRollouts'> {
  const imageRollout = rolloutStatus(view, plan, 'image')
  const unfinished = DEFERRABLE_KINDS.flatMap((kind) => rolloutStatus(view, plan, kind) ?? [])
  const [mostUrgent, ...lessUrgent] = unfinished.sort((a, b) => urgencyOf(b) - urgencyOf(a))

  if (mostUrgent !== undefined) {
    const otherRollouts = [...lessUrgent, ...queuedCommands(view, plan)]
    if (
      mostUrgent.isDeferred === true &&
      imageRollout !== null &&
      isImageRolloutUrgent(view, plan, imageRollout)
    ) {
      return { rollout: imageRollout, beside: null, otherRollouts: [mostUrgent, ...otherRollouts] }
    }
    return { rollout: mostUrgent, beside: imageRollout, ...(otherRollouts.length > 0 && { otherRollouts }) }
  }

  const lastCommand = imageRollout?.state === 'running' ? null : lastCommandRollout(plan)
  return lastCommand === null
    ? { rollout: imageRollout ?? lastSettingsRollout(plan), beside: null }
    : { rollout: lastCommand, beside: imageRollout }
}

/** Ranks a rollout that is not running first, then a running one, and a deferred one last. */
function urgencyOf(rollout: StatusRollout): number {
  if (rollout.state !== 'running') return 2
  return rollout.isDeferred === true ? 0 : 1
}

/** Whether the OS rollout needs an operator, or has a reachable machine left. */
function isImageRolloutUrgent(
  { state, now }: StateAt,
  { members }: Plan,
  imageRollout: StatusRollout,
): boolean {
  if (imageRollout.state !== 'running') {
    return imageRollout.state === 'paused' || imageRollout.state === 'halted'
  }
  const unreachableNames = members.filter(({ id }) => !isAlive(state, id, now)).map(({ name }) => name)
  return imageRollout.nodes.some(
    (node) =>
      node.state === 'changing' || (node.state === 'waiting' && !unreachableNames.includes(node.name)),
  )
}

const queuedCommands = (view: StateAt, plan: Plan): StatusRollout[] =>
  (plan.errand?.queued ?? []).flatMap(
    (commandRollout) => rolloutStatus(view, { ...plan, errand: commandRollout }, 'command') ?? [],
  )

export function rolloutStatus(view: StateAt, plan: Plan, kind: RolloutKind): StatusRollout | null {
  const strategy = buildStrategy(view, plan, kind)
  if (strategy === null) return null

  const { number, state, reason, left: remainingNodes, completed: completedNodes } = strategy.rollout
  const nodes = sortedBy(plan.members, ({ name }) => name)
    // Machines that joined after the rollout began do not run the command.
    .filter(({ id }) => kind !== 'command' || remainingNodes.includes(id) || completedNodes.includes(id))
    .map(({ id, name, role }) => ({ name, role, ...machineStatus(view, plan, strategy, id) }))

  const isOver = nodes.every((node) => node.state === 'done' || node.state === 'skipped')
  const isDone = kind === 'image' && state === 'running' && isOver
  const deferred = kind !== 'image' && isDeferred(plan, kind) ? { isDeferred: true } : {}
  return { ...rolloutContent(plan, kind), number, state: isDone ? 'done' : state, reason, ...deferred, nodes }
}

function rolloutContent(
  { settings, os, errand: commandRollout }: Plan,
  kind: RolloutKind,
): Pick<StatusRollout, 'kind' | 'target' | 'command' | 'digests' | 'isBack'> {
  if (kind === 'settings') {
    return { kind: 'distribution', target: settings.k3s?.version ?? null, isBack: false }
  }
  if (kind === 'image') {
    return {
      kind: 'os',
      target: os === null ? null : osTargetText(os),
      isBack: os?.isBack === true,
      ...(os?.isBack === false && { digests: os.target.images.map(({ digest }) => digest) }),
    }
  }

  const command = formatRedactedCommand(commandRollout?.words ?? [])
  return { kind: 'os', target: command, command, isBack: false }
}

export function machineStatus(
  view: StateAt,
  plan: Plan,
  strategy: RolloutStrategy,
  id: NodeId,
): MachineStatus {
  const { kind, left: remainingNodes, holder, under: stepsInProgress, failed } = strategy.rollout
  if (holder === id || stepsInProgress.some(({ node }) => node === id)) {
    return { state: 'changing', detail: rolloutStepText(view, plan, kind, id) }
  }

  // Strip the machine's name from the reason, because the status line already begins with it.
  const failure = failed.findLast(({ node }) => node === id)?.reason
  if (failure !== undefined) {
    return { state: 'failed', detail: parseRolloutStopReason(failure, nameOf(plan, id)) ?? failure }
  }

  if (!remainingNodes.includes(id)) return { state: 'done', detail: null }
  if (kind === 'image' && isSlotless(view.state, id)) {
    return { state: 'skipped', detail: 'has no A/B slots that muster knows: it stays as it is' }
  }

  const detail = waitText(view, plan, strategy, id)
  return { state: 'waiting', detail, ...(isScheduled(view, plan, strategy, id) && { isScheduled: true }) }
}

/** Whether a machine is prepared for an OS rollout, and waits for its maintenance window. */
export function isScheduled(view: StateAt, plan: Plan, { rollout }: RolloutStrategy, id: NodeId): boolean {
  if (rollout.kind !== 'image' || rollout.state !== 'running' || plan.os === null) return false
  if (!isAlive(view.state, id, view.now) || imagePreparation(view, plan, plan.os, id) !== null) return false
  return awaitsWindow(view, plan, plan.os, id)
}

function rolloutStepText(view: StateAt, plan: Plan, kind: RolloutKind, id: NodeId): string {
  const waiting = servingReportOf(view.state, id)?.waiting
  if (waiting !== undefined && isNodeReady(view, plan, id)) return waiting
  if (kind === 'image' && plan.os !== null) return imageStepText(view, plan, plan.os, id)

  if (!isAlive(view.state, id, view.now)) {
    return kind === 'command' ? 'is down: it is rebooting, or does not come up' : 'is unreachable'
  }
  if (kind === 'command' && awaitsReboot(view.state, plan, id, view.now)) {
    return 'has finished the command, and has to reboot'
  }

  const activity = kind === 'command' ? 'is running the command' : 'is changing to the new settings'
  return isNodeReady(view, plan, id)
    ? `${activity}, and has to be healthy afterwards`
    : `${activity}, or is not healthy yet: ${stageText(view, plan, id)}`
}

function waitText(view: StateAt, plan: Plan, strategy: RolloutStrategy, id: NodeId): string {
  const { state, kind } = strategy.rollout
  if (!isAlive(view.state, id, view.now)) return 'is unreachable, and follows once it is back'
  if (state === 'aborted') return 'stays as it is'
  if (state === 'halted') return 'stays as it is until an operator decides'

  const imageRollout = kind === 'image' ? plan.os : null
  const preparation = imageRollout === null ? null : imagePreparation(view, plan, imageRollout, id)
  if (preparation !== null) return preparation
  if (state === 'paused') {
    return `waits for ${imageRollout === null ? '`muster rollout resume`' : imageRolloutCommandText(plan, 'resume')}`
  }

  const readinessText = imageReadinessText(imageRollout)
  const waitReason = rolloutWaitReason(view, plan, strategy, id)
  if (waitReason !== null) return `${readinessText}${waitReason}`

  // `ahead` describes any higher-priority operation that the leader will run before it continues the OS rollout. The
  // leader announces that operation in its heartbeats.
  const { ahead } = view.state.heartbeats.view
  if (imageRollout !== null && ahead !== null) return `${readinessText}waits for ${ahead}`

  const nextNode = nextRolloutNode(view, plan, strategy)
  return nextNode === undefined || nextNode === id
    ? `${readinessText}is next`
    : `${readinessText}comes after ${nameOf(plan, nextNode)}`
}

function imageReadinessText(imageRollout: Plan['os']): string {
  if (imageRollout === null) return ''
  return imageRollout.isBack ? 'can roll back, and ' : 'has the image, and '
}

function lastSettingsRollout(plan: Plan): StatusRollout | null {
  const { rollout, members } = plan
  if (rollout === null) return null
  const { number, state, reason } = rollout
  const nodes = sortedBy(members, ({ name }) => name).map(
    ({ name, role }) => ({ name, role, state: 'done', detail: null }) as const,
  )
  return { ...rolloutContent(plan, 'settings'), number, state, reason, nodes }
}
