/** Builds the rollout status: what each machine is doing or waiting for. */

import { sortedBy } from '../base/codec.ts'
import type { NodeId } from '../base/ids.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, isSlotless } from '../consensus/heartbeats.ts'
import { awaitsReboot } from '../guarded-commands/awaited-reboot.ts'
import { imageRolloutCommandText, osTargetText } from '../os/os-problems.ts'
import { shownCommand } from '../plan/command-rollout.ts'
import { DEFERRABLE_KINDS, isDeferred } from '../plan/deferral.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import type { RolloutKind } from '../plan/rollout.ts'
import { causeInRolloutReason } from '../plan/rollout-reason.ts'
import { isReady, stageText } from '../rollouts/node-reports.ts'
import { awaitsWindow } from '../rollouts/os-rollout.ts'
import { nextOf, type RolloutStrategy, waitsFor } from '../rollouts/rollout-steps.ts'
import { strategyOf } from '../rollouts/strategies.ts'
import { servingReportOf } from '../serving/state.ts'
import { imagePreparation, imageStepText } from './image-progress.ts'
import { lastCommandRollout } from './last-command-rollout.ts'
import type { StatusDocument, StatusRollout } from './status.ts'

type Machine = Pick<StatusRollout['nodes'][number], 'state' | 'detail' | 'isScheduled'>

/** Selects the rollout to show: the most urgent one, or else the last image or command rollout, whichever is newer. */
export function rolloutsOf(
  view: StateAt,
  plan: Plan,
): Pick<StatusDocument, 'rollout' | 'beside' | 'otherRollouts'> {
  const image = rolloutStatus(view, plan, 'image')
  const unfinished = DEFERRABLE_KINDS.flatMap((kind) => rolloutStatus(view, plan, kind) ?? [])
  const [first, ...others] = unfinished.sort((a, b) => urgencyOf(b) - urgencyOf(a))
  if (first !== undefined) {
    const otherRollouts = [...others, ...queuedCommands(view, plan)]
    if (first.isDeferred === true && image !== null && isImageAhead(view, plan, image)) {
      return { rollout: image, beside: null, otherRollouts: [first, ...otherRollouts] }
    }
    return { rollout: first, beside: image, ...(otherRollouts.length > 0 && { otherRollouts }) }
  }
  const last = image?.state === 'running' ? null : lastCommandRollout(plan)
  return last === null
    ? { rollout: image ?? lastSettings(plan), beside: null }
    : { rollout: last, beside: image }
}

function urgencyOf(rollout: StatusRollout): number {
  if (rollout.state !== 'running') return 2
  return rollout.isDeferred === true ? 0 : 1
}

/** Whether the OS rollout needs an operator, or has a reachable machine left. */
function isImageAhead({ state, now }: StateAt, { members }: Plan, image: StatusRollout): boolean {
  if (image.state !== 'running') return image.state === 'paused' || image.state === 'halted'
  const absent = members.filter(({ id }) => !isAlive(state, id, now)).map(({ name }) => name)
  return image.nodes.some(
    (node) => node.state === 'changing' || (node.state === 'waiting' && !absent.includes(node.name)),
  )
}

const queuedCommands = (view: StateAt, plan: Plan): StatusRollout[] =>
  (plan.errand?.queued ?? []).flatMap((errand) => rolloutStatus(view, { ...plan, errand }, 'command') ?? [])

function rolloutStatus(view: StateAt, plan: Plan, kind: RolloutKind): StatusRollout | null {
  const strategy = strategyOf(view, plan, kind)
  if (strategy === null) return null
  const { number, state, reason, left, moved } = strategy.rollout
  const nodes = sortedBy(plan.members, ({ name }) => name)
    // Machines that joined after the rollout began do not run the command.
    .filter(({ id }) => kind !== 'command' || left.includes(id) || moved.includes(id))
    .map(({ id, name, role }) => ({ name, role, ...machineIn(view, plan, strategy, id) }))
  const isOver = nodes.every((node) => node.state === 'done' || node.state === 'skipped')
  const isDone = kind === 'image' && state === 'running' && isOver
  const deferred = kind !== 'image' && isDeferred(plan, kind) ? { isDeferred: true } : {}
  return { ...contentOf(plan, kind), number, state: isDone ? 'done' : state, reason, ...deferred, nodes }
}

function contentOf(
  { settings, os, errand }: Plan,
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
  const command = shownCommand(errand?.words ?? [])
  return { kind: 'os', target: command, command, isBack: false }
}

function machineIn(view: StateAt, plan: Plan, strategy: RolloutStrategy, id: NodeId): Machine {
  const { kind, left, holder, under, failed } = strategy.rollout
  if (holder === id || under.some(({ node }) => node === id)) {
    return { state: 'changing', detail: rolloutStepText(view, plan, kind, id) }
  }
  // Strip the machine's name from the reason, because the status line already begins with it.
  const failure = failed.findLast(({ node }) => node === id)?.reason
  if (failure !== undefined) {
    return { state: 'failed', detail: causeInRolloutReason(failure, nameOf(plan, id)) ?? failure }
  }
  if (!left.includes(id)) return { state: 'done', detail: null }
  if (kind === 'image' && isSlotless(view.state, id)) {
    return { state: 'skipped', detail: 'has no A/B slots that muster knows: it stays as it is' }
  }
  const detail = waitText(view, plan, strategy, id)
  return { state: 'waiting', detail, ...(isScheduled(view, plan, strategy, id) && { isScheduled: true }) }
}

/** Whether a machine is prepared for an OS rollout, and waits for its maintenance window. */
function isScheduled(view: StateAt, plan: Plan, { rollout }: RolloutStrategy, id: NodeId): boolean {
  if (rollout.kind !== 'image' || rollout.state !== 'running' || plan.os === null) return false
  if (!isAlive(view.state, id, view.now) || imagePreparation(view, plan, plan.os, id) !== null) return false
  return awaitsWindow(view, plan, plan.os, id)
}

function rolloutStepText(view: StateAt, plan: Plan, kind: RolloutKind, id: NodeId): string {
  const waiting = servingReportOf(view.state, id)?.waiting
  if (waiting !== undefined && isReady(view, plan, id)) return waiting
  if (kind === 'image' && plan.os !== null) return imageStepText(view, plan, plan.os, id)
  if (!isAlive(view.state, id, view.now)) {
    return kind === 'command' ? 'is down: it is rebooting, or does not come up' : 'is unreachable'
  }
  if (kind === 'command' && awaitsReboot(view.state, plan, id, view.now)) {
    return 'has finished the command, and has to reboot'
  }
  const does = kind === 'command' ? 'is running the command' : 'is changing to the new settings'
  return isReady(view, plan, id)
    ? `${does}, and has to be healthy afterwards`
    : `${does}, or is not healthy yet: ${stageText(view, plan, id)}`
}

function waitText(view: StateAt, plan: Plan, strategy: RolloutStrategy, id: NodeId): string {
  const { state, kind } = strategy.rollout
  if (!isAlive(view.state, id, view.now)) return 'is unreachable, and follows once it is back'
  if (state === 'aborted') return 'stays as it is'
  if (state === 'halted') return 'stays as it is until an operator decides'
  const image = kind === 'image' ? plan.os : null
  const preparation = image === null ? null : imagePreparation(view, plan, image, id)
  if (preparation !== null) return preparation
  if (state === 'paused') {
    return `waits for ${image === null ? '`muster rollout resume`' : imageRolloutCommandText(plan, 'resume')}`
  }
  const has = image === null ? '' : image.isBack ? 'can roll back, and ' : 'has the image, and '
  const waits = waitsFor(view, plan, strategy, id)
  if (waits !== null) return `${has}${waits}`
  // `ahead` describes any higher-priority operation that the leader will run before it continues the OS rollout. The
  // leader announces that operation in its heartbeats.
  const { ahead } = view.state.heartbeats.view
  if (image !== null && ahead !== null) return `${has}waits for ${ahead}`
  const next = nextOf(view, plan, strategy)
  return next === undefined || next === id ? `${has}is next` : `${has}comes after ${nameOf(plan, next)}`
}

function lastSettings(plan: Plan): StatusRollout | null {
  const { rollout, members } = plan
  if (rollout === null) return null
  const { number, state, reason } = rollout
  const nodes = sortedBy(members, ({ name }) => name).map(
    ({ name, role }) => ({ name, role, state: 'done', detail: null }) as const,
  )
  return { ...contentOf(plan, 'settings'), number, state, reason, nodes }
}
