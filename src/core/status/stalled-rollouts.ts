/**
 * Lets the leader measure the progress of each running rollout (rollouts/stall.ts), and announce the result in its
 * heartbeats. Every member reports a stalled rollout from that announcement.
 */

import { type Millis, millis, type NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import type { StateAt, Step } from '../base/step.ts'
import { isAlive, reportedStatusOf, setIdleRollouts } from '../consensus/heartbeats.ts'
import { isLeader, planOf } from '../consensus/voters.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf } from '../plan/rollout.ts'
import { nextRolloutNode, type RolloutStrategy } from '../rollouts/rollout-steps.ts'
import {
  advanceProgressClock,
  type IdleRollout,
  type ProgressClock,
  type ProgressSample,
  STALL_REASON_LENGTH_MAX,
  startProgressClock,
} from '../rollouts/stall.ts'
import { buildStrategy } from '../rollouts/strategies.ts'
import type { NodeState } from '../state.ts'
import { isScheduled, machineStatus } from './rollout-status.ts'

const SAMPLE_INTERVAL_MS = 5_000
/** The idle time is announced in whole minutes, because each change is sent to all members. */
const IDLE_RESOLUTION_MS = 60_000

/** A machine's positions in a rollout. Those between 0 and 1 are the downloaded part of an OS image. */
const POSITIONS = { prepared: 1, inStep: 2, done: 3 } as const

export function tickRolloutProgress(step: Step): void {
  const { state, now } = step
  const plan = planOf(state)
  if (plan === null || !isLeader(state)) {
    state.rolloutProgress = null
    return
  }

  const previous = state.rolloutProgress
  if (previous !== null && now - previous.sampledAt < SAMPLE_INTERVAL_MS) return

  const clocks = new Map<string, ProgressClock>()
  const announcements: IdleRollout[] = []
  for (const kind of ROLLOUT_KINDS) {
    const strategy = buildStrategy(step, plan, kind)
    if (strategy === null || !isUnderWay(step, plan, strategy)) continue

    const key = `${kind} ${strategy.rollout.number}`
    const lastClock =
      previous?.clocks.get(key) ?? startProgressClock(now, announcementOf(state, strategy.rollout))
    const clock = advanceProgressClock(lastClock, sampleProgress(step, plan, strategy), now)
    clocks.set(key, clock)
    if (clock.idleMs >= IDLE_RESOLUTION_MS) announcements.push(announce(step, plan, strategy, clock))
  }

  state.rolloutProgress = { sampledAt: now, clocks }
  setIdleRollouts(state, announcements.length > 0 ? announcements : undefined)
}

/** Returns the leader's last word on a rollout that has stalled, or undefined. */
export const stallOf = (state: NodeState, rollout: Rollout): IdleRollout['stall'] =>
  rollout.state === 'running' ? announcementOf(state, rollout)?.stall : undefined

/** Converts the leader's date of a stall to this node's monotonic clock. Members that learn of it later agree on it. */
export function stallBeganAt(state: NodeState, kind: RolloutKind, now: Millis): Millis {
  const stall = state.heartbeats.view.idle?.find((idle) => idle.kind === kind)?.stall
  return stall === undefined ? now : millis(stall.at - state.wallOffsetMs)
}

const announcementOf = ({ heartbeats }: NodeState, { kind, number }: Rollout): IdleRollout | undefined =>
  heartbeats.view.idle?.find((idle) => idle.kind === kind && idle.number === number)

/** A finished OS rollout stays `running` in the plan, so that it also reaches machines that join later. */
const isUnderWay = (view: StateAt, plan: Plan, strategy: RolloutStrategy): boolean =>
  strategy.rollout.state === 'running' &&
  strategy.rollout.left.some((id) => machineStatus(view, plan, strategy, id).state !== 'skipped')

const nodesInStep = ({ holder, under }: Rollout): NodeId[] => [
  ...(holder === null ? [] : [holder]),
  ...under.map(({ node }) => node),
]

// --- measuring progress ------------------------------------------------------------------------------------

function sampleProgress(view: StateAt, plan: Plan, strategy: RolloutStrategy): ProgressSample {
  const { state, now } = view
  const { rollout } = strategy
  const positions = new Map<NodeId, number>()
  for (const { id } of plan.members) {
    const position = positionOf(state, rollout, id)
    if (position !== undefined) positions.set(id, position)
  }

  // The machine that downloads need not be the one that lacks the files, because machines pass files on.
  const lacksFiles = [...positions].some(
    ([id, position]) => position < POSITIONS.prepared && isAlive(state, id, now),
  )
  const isDownloading = ({ id }: Plan['members'][number]): boolean =>
    isAlive(state, id, now) && reportedStatusOf(state, id)?.downloading === true

  const isInStep = nodesInStep(rollout).length > 0
  return {
    positions,
    isDownloading: lacksFiles && plan.members.some(isDownloading),
    isSuspended: state.shutdown !== null || (!isInStep && waitsForWindow(view, plan, strategy)),
    stepTimeoutMs: isInStep ? strategy.stepTimeoutMs : 0,
  }
}

function positionOf(state: NodeState, rollout: Rollout, id: NodeId): number | undefined {
  const { kind, number, left: remainingNodes } = rollout
  if (!remainingNodes.includes(id)) return POSITIONS.done
  if (nodesInStep(rollout).includes(id)) return POSITIONS.inStep
  if (kind === 'command') return POSITIONS.prepared

  const report = reportedStatusOf(state, id)
  if (kind === 'settings') {
    return report?.distribution == null ? undefined : Number(report.distribution.prepared === number)
  }
  if (report?.os == null) return undefined

  const { staged, fetched } = report.os
  if (staged === number) return POSITIONS.prepared
  return fetched === null ? 0 : Math.min(fetched.bytes, fetched.size) / (fetched.size + 1)
}

/** Returns the machines from which the rollout chooses the next one. The leader goes last of the servers. */
function nextCandidates(
  { state }: StateAt,
  plan: Plan,
  { nextRole, waitingNodes, servers }: RolloutStrategy,
): NodeId[] {
  const isLast = (id: NodeId): boolean => id === state.id && servers.some((other) => other !== id)
  return waitingNodes.filter((id) => isServer(plan, id) === (nextRole === 'servers') && !isLast(id))
}

/** Machines in different time zones have different windows. If one of them could start, something else is in the way. */
function waitsForWindow(view: StateAt, plan: Plan, strategy: RolloutStrategy): boolean {
  const candidates = nextCandidates(view, plan, strategy)
  return (
    candidates.some((id) => isScheduled(view, plan, strategy, id)) &&
    candidates.every((id) => strategy.waitReasonOf(id) !== null)
  )
}

// --- describing a stall ------------------------------------------------------------------------------------

function announce(view: StateAt, plan: Plan, strategy: RolloutStrategy, clock: ProgressClock): IdleRollout {
  const { state, now } = view
  const { kind, number } = strategy.rollout
  const idleMs = Math.floor(clock.idleMs / IDLE_RESOLUTION_MS) * IDLE_RESOLUTION_MS
  if (!clock.isStalled) return { kind, number, idleMs }

  // The times stay fixed, because a rollout can wait for an absent agent for weeks.
  const reason = describeWait(view, plan, strategy).slice(0, STALL_REASON_LENGTH_MAX)
  const last = announcementOf(state, strategy.rollout)
  if (last?.stall !== undefined) return { ...last, stall: { ...last.stall, reason } }
  return { kind, number, idleMs, stall: { at: Math.max(0, Math.round(now + state.wallOffsetMs)), reason } }
}

/** Quotes `muster rollout status` for the machines that hold the rollout up. */
function describeWait(view: StateAt, plan: Plan, strategy: RolloutStrategy): string {
  const inStep = nodesInStep(strategy.rollout)
  const blocker = inStep.length === 0 ? describeOtherWork(view, plan, strategy) : null
  if (blocker !== null) return `it waits for ${blocker}`

  const machineLists = [inStep, nextCandidates(view, plan, strategy), strategy.rollout.left]
  const namesByDetail = new Map<string, string[]>()
  for (const id of machineLists.find((ids) => ids.length > 0) ?? []) {
    const { state, detail } = machineStatus(view, plan, strategy, id)
    if (state === 'skipped' || detail === null) continue
    namesByDetail.set(detail, [...(namesByDetail.get(detail) ?? []), nameOf(plan, id)])
  }

  return [...namesByDetail]
    .map(([detail, names]) => `${names.length > 1 ? 'each of ' : ''}${joinNames(names)} ${detail}`)
    .join('; ')
}

/** Names the other work that keeps a machine from starting although nothing in its own rollout does. */
function describeOtherWork(view: StateAt, plan: Plan, strategy: RolloutStrategy): string | null {
  if (nextRolloutNode(view, plan, strategy) === undefined) return null
  const upgradingNames = (rolloutOf(plan, 'image')?.under ?? []).map(({ node }) => nameOf(plan, node))
  return upgradingNames.length > 0
    ? `the OS upgrade of ${joinNames(upgradingNames)}`
    : view.state.heartbeats.view.ahead
}
