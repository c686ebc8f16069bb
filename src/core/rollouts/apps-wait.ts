/**
 * Makes a rollout wait after each machine until the apps have all their replicas again. A machine is healthy long
 * before its pods are, so restarting the next machine at once could stop an app's last ready replica.
 *
 * The rollout may be meant to fix a broken app or cluster, so existing failures must not block it forever. If an app
 * already lacked replicas when the rollout began or was resumed, the rollout waits for it only while a replica is
 * starting. That wait has a time limit, and so does the wait for the Kubernetes API.
 *
 * An app is *excused* if it lacked replicas when the rollout began or was resumed, and *abandoned* if the wait for it
 * has timed out. `gap` is the wait between two machines, and `gap.short` lists what still lacks replicas (state.ts).
 */
import type { Millis } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { type Deadline, deadlineAfter, log, NEVER, type Step } from '../base/step.ts'
import {
  APPS_OVERDUE_AFTER_MS,
  APPS_POLL_INTERVAL_MS,
  APPS_QUERY_TIMEOUT_MS,
  APPS_UNKNOWN_TIMEOUT_MS,
} from '../base/timing.ts'
import { setAwaitedApps } from '../consensus/heartbeats.ts'
import { isLeader, planOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import type { Plan } from '../plan/plan.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf } from '../plan/rollout.ts'
import type { NodeState } from '../state.ts'
import { excusedAppsSchema } from './excused-apps.ts'
import type { AppsWait, DegradedApps } from './state.ts'

type StepGap = NonNullable<AppsWait['gap']>

export const APPS_STATUS_TEXT = 'Kubernetes to report the status of the apps'

export function tickAppsWait(step: Step): void {
  const { state } = step
  const plan = planOf(state)
  if (plan?.settings.k3s == null || !isLeader(state)) {
    state.appsWaits.clear()
    return
  }

  for (const kind of ROLLOUT_KINDS) {
    const rollout = rolloutOf(plan, kind)
    if (rollout === null || rollout.left.length === 0) state.appsWaits.delete(kind)
    else updateWait(step, plan, rollout)
  }
  announceWaits(step)
}

/** Tells the other nodes, through the leader's heartbeats, what each rollout waits for. */
function announceWaits({ state, now }: Step): void {
  const delayedKind = ROLLOUT_KINDS.find((kind) => isDelayed(state.appsWaits.get(kind)?.gap, now))
  const awaitedText = delayedKind && describeAwaitedApps(state, delayedKind)?.slice(0, 400)

  // Include the apps that were already broken when each rollout began. Otherwise a new leader would delay the rollout by
  // up to five minutes, waiting for those apps.
  const excused = [...state.appsWaits].flatMap(
    ([kind, { number, excused: apps }]) => excusedAppsSchema.safeParse({ kind, number, apps }).data ?? [],
  )

  setAwaitedApps(state, awaitedText, excused.length > 0 ? excused : undefined)
}

/** Whether to tell the other nodes about a wait. The first query usually ends the wait within a moment. */
function isDelayed(gap: StepGap | null | undefined, now: Millis): boolean {
  if (gap == null) return false
  if (gap.short === null) return now >= gap.since + APPS_POLL_INTERVAL_MS
  return gap.short.length > 0
}

// --- querying Kubernetes between two machines ------------------------------------------------------------

function updateWait(step: Step, plan: Plan, rollout: Rollout): void {
  const { state, now } = step
  const wait = currentWait(state, rollout)
  state.appsWaits.set(rollout.kind, wait)

  if (rollout.state !== 'running') {
    // The first answer after the rollout resumes decides which apps are excused.
    wait.excused = 'next'
    wait.gap = null
    return
  }

  // No machine holds the disruption lock (`act`), and no agent is in its rollout step (`under`).
  const isBetweenMachines = plan.act === null && rollout.under.length === 0
  if (!isBetweenMachines) {
    wait.gap = null
    return
  }

  const completedCount = rollout.completed.length
  // Before its first machine, the rollout cannot have degraded any app.
  if (completedCount === 0) wait.excused ??= 'next'
  if (wait.gap?.moved !== completedCount) {
    wait.gap = {
      moved: completedCount,
      since: now,
      askedAt: null,
      askAt: now,
      answeredAt: now,
      short: null,
      rebuilding: [],
    }
  }

  queryWhenDue(step, wait.gap)
}

/** Returns the rollout's wait, or a new wait with the excused apps that the previous leader announced. */
function currentWait(state: NodeState, { kind, number }: Rollout): AppsWait {
  const existingWait = state.appsWaits.get(kind)
  if (existingWait?.number === number) return existingWait

  const inherited = state.heartbeats.view.excused?.find(
    (announced) => announced.kind === kind && announced.number === number,
  )
  return { number, excused: inherited?.apps ?? null, abandoned: [], isApiAbandoned: false, gap: null }
}

function queryWhenDue(step: Step, gap: StepGap): void {
  const { now } = step
  if (now < gap.askAt) return

  // While a query is pending, `askAt` is its deadline.
  if (gap.askedAt !== null) {
    const degraded = { state: 'unknown', reason: 'the query timed out' } as const
    handleAppsStatus(step, { kind: 'apps', at: gap.askedAt, degraded })
    return
  }

  gap.askedAt = now
  gap.askAt = deadlineAfter(step, APPS_QUERY_TIMEOUT_MS)
  step.effects.push({ kind: 'ask-apps', at: now })
}

// --- deciding whether the next machine may restart -------------------------------------------------------

/** Handles the result of a query. The rollout continues once `gap.short` is empty. */
export function handleAppsStatus(
  step: Step,
  { at: queriedAt, degraded }: Extract<Event, { kind: 'apps' }>,
): void {
  for (const [kind, wait] of step.state.appsWaits) {
    const { gap } = wait
    if (gap?.askedAt !== queriedAt) continue

    if (degraded.state === 'known') handleQueryResult(step, kind, wait, gap, degraded.value)
    else if (!awaitsApi(step, kind, wait, gap)) abandonApi(step, wait, gap, degraded.reason)

    gap.askedAt = null
    gap.askAt = gap.short?.length === 0 ? NEVER : deadlineAfter(step, APPS_POLL_INTERVAL_MS)
  }
}

function handleQueryResult(
  step: Step,
  kind: RolloutKind,
  wait: AppsWait,
  gap: StepGap,
  degraded: DegradedApps,
): void {
  gap.answeredAt = step.now
  awaitRecoveredAgain(wait, degraded)
  if (wait.excused === 'next') wait.excused = initiallyDegraded(gap, degraded)

  const apps = appsToAwait(kind, wait, degraded)
  gap.rebuilding = degraded.rebuilding.filter((replica) => !isExcused(wait, replica))
  if (step.now >= gap.since + APPS_OVERDUE_AFTER_MS) abandonOverdue(step, kind, wait, apps, degraded)

  const stillAwaited = apps.filter((app) => !wait.abandoned.includes(app))
  gap.short = [...stillAwaited, ...gap.rebuilding]
}

/** An abandoned app is awaited again once it has recovered, or once the API that hid its state has recovered. */
function awaitRecoveredAgain(wait: AppsWait, { short: degradedApps }: DegradedApps): void {
  wait.abandoned = wait.isApiAbandoned ? [] : wait.abandoned.filter((app) => degradedApps.includes(app))
  wait.isApiAbandoned = false
}

/** Returns what a rollout excuses as it begins or resumes. Only resuming between machines excuses volume rebuilds. */
const initiallyDegraded = (
  { moved: completedCount }: StepGap,
  { short: degradedApps, rebuilding }: DegradedApps,
): readonly string[] => (completedCount > 0 ? [...degradedApps, ...rebuilding] : degradedApps)

const isExcused = ({ excused }: AppsWait, name: string): boolean =>
  excused !== null && excused !== 'next' && excused.includes(name)

/** Returns the apps that lack replicas and are not excused. A rollout that stops pods also awaits starting replicas. */
function appsToAwait(
  kind: RolloutKind,
  wait: AppsWait,
  { short: degradedApps, starting }: DegradedApps,
): string[] {
  const stopsPods = kind !== 'settings'
  return degradedApps.filter((app) => !isExcused(wait, app) || (stopsPods && starting.includes(app)))
}

/** After the time limit, keeps waiting only for the apps that this rollout is known to have degraded. */
function abandonOverdue(
  step: Step,
  kind: RolloutKind,
  wait: AppsWait,
  apps: readonly string[],
  { short: degradedApps, emptyBudgets = [] }: DegradedApps,
): void {
  const isExcusedListLost = wait.excused === null
  // In a rollback, the bad image may be what degraded the apps.
  const isRollback = kind === 'image' && planOf(step.state)?.os?.isBack === true
  if (isExcusedListLost || isRollback) wait.excused = degradedApps

  const overdueApps = apps.filter((app) => isExcused(wait, app) || emptyBudgets.includes(app))
  abandonApps(step, wait, overdueApps)
}

/** Whether the last answer still stands, although the Kubernetes API has not answered this query. */
function awaitsApi({ state, now }: Step, kind: RolloutKind, wait: AppsWait, gap: StepGap): boolean {
  if (wait.isApiAbandoned) return false

  // New settings stop no pods, and a rollback that restores the datastore stops the API servers on purpose.
  const isOutageExpected = kind === 'settings' || (kind === 'image' && planOf(state)?.os?.restore != null)
  if (isOutageExpected && gap.short === null) return false
  return now < gap.answeredAt + APPS_UNKNOWN_TIMEOUT_MS
}

/** Stops waiting for the Kubernetes API and for the apps. Volume replicas that were rebuilding are still awaited. */
function abandonApi(step: Step, wait: AppsWait, gap: StepGap, reason: string): void {
  if (!wait.isApiAbandoned) log(step, 'warn', 'rollout.apps-unknown', { reason })
  wait.isApiAbandoned = true
  if (wait.excused === 'next') wait.excused = null

  const apps = gap.short?.filter((name) => !gap.rebuilding.includes(name)) ?? []
  abandonApps(step, wait, apps)
  gap.short = gap.rebuilding
}

function abandonApps(step: Step, wait: AppsWait, apps: readonly string[]): void {
  const newlyAbandoned = apps.filter((app) => !wait.abandoned.includes(app))
  if (newlyAbandoned.length > 0) {
    log(step, 'warn', 'rollout.stopped-waiting', { apps: joinNames(newlyAbandoned) })
  }
  wait.abandoned = [...wait.abandoned, ...newlyAbandoned]
}

// --- reporting the wait ----------------------------------------------------------------------------------

/** Describes what a rollout has stopped waiting for, or returns null. Only the leader knows. */
export function describeAbandonedApps({ appsWaits }: NodeState, kind: RolloutKind): string | null {
  const wait = appsWaits.get(kind)
  if (wait?.abandoned.length) return `all replicas of ${joinNames(wait.abandoned)}`
  return wait?.isApiAbandoned ? APPS_STATUS_TEXT : null
}

/**
 * Describes the apps that delay a rollout, as a phrase that completes "waits for …". Null if the rollout may continue.
 */
export function describeAwaitedApps(state: NodeState, kind: RolloutKind): string | null {
  if (!isLeader(state)) return state.heartbeats.view.apps ?? null

  const gap = state.appsWaits.get(kind)?.gap ?? null
  if (gap === null || gap.short?.length === 0) return null
  if (gap.short === null) return APPS_STATUS_TEXT
  return `all replicas of ${joinNames(gap.short)}`
}

export const isAppsWaitOverdue = ({ appsWaits }: NodeState, kind: RolloutKind, now: Millis): boolean =>
  now >= (appsWaits.get(kind)?.gap?.since ?? NEVER) + APPS_OVERDUE_AFTER_MS

export const appsWaitDeadlines = ({ appsWaits }: NodeState): Deadline[] =>
  [...appsWaits.values()].map(({ gap }) => ({ at: gap?.askAt ?? NEVER, why: 'asking for the apps' }))
