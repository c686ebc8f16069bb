/**
 * Makes a rollout wait after each machine until the apps have all their replicas again. A machine is healthy long
 * before its pods are, so restarting the next machine at once could stop an app's last ready replica.
 *
 * Apps that already lacked replicas when the rollout began or was resumed are awaited only while a replica is starting.
 * That wait and the wait for the Kubernetes API have time limits, because the rollout may be the fix.
 */
import type { Millis } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { after, type Deadline, log, NEVER, type Step } from '../base/step.ts'
import { APPS_ANSWER_MS, APPS_OVERDUE_MS, APPS_POLL_MS, APPS_UNKNOWN_MS } from '../base/timing.ts'
import { setAwaitedApps } from '../consensus/heartbeats.ts'
import { isLeader, planOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import type { Plan } from '../plan/plan.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf } from '../plan/rollout.ts'
import type { NodeState } from '../state.ts'
import { excusedAppsSchema } from './excused-apps.ts'
import type { AppsWait, Lacking } from './state.ts'

type Gap = NonNullable<AppsWait['gap']>

export const APPS_STATUS = 'Kubernetes to report the status of the apps'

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
    else follow(step, plan, rollout)
  }
  announceWaits(step)
}

/** Tells the other nodes, through the leader's heartbeats, what each rollout waits for. */
function announceWaits({ state, now }: Step): void {
  const delayed = ROLLOUT_KINDS.find((kind) => isDelayed(state.appsWaits.get(kind)?.gap, now))
  const awaited = delayed && appsAwaited(state, delayed)?.slice(0, 400)
  // Include the apps that were already broken when each rollout began. Otherwise a new leader would delay the rollout by
  // up to five minutes, waiting for those apps.
  const excused = [...state.appsWaits].flatMap(
    ([kind, { number, excused: apps }]) => excusedAppsSchema.safeParse({ kind, number, apps }).data ?? [],
  )
  setAwaitedApps(state, awaited, excused.length > 0 ? excused : undefined)
}

/** Whether to tell the other nodes about a wait. The first query usually ends the wait within a moment. */
function isDelayed(gap: Gap | null | undefined, now: Millis): boolean {
  if (gap == null) return false
  if (gap.short === null) return now >= gap.since + APPS_POLL_MS
  return gap.short.length > 0
}

// --- asking Kubernetes between two machines --------------------------------------------------------------

function follow(step: Step, plan: Plan, rollout: Rollout): void {
  const { state, now } = step
  const wait = waitOf(state, rollout)
  state.appsWaits.set(rollout.kind, wait)
  if (rollout.state !== 'running') {
    // The first answer after the rollout resumes decides which apps are excused.
    wait.excused = 'next'
    wait.gap = null
    return
  }
  const isBetweenMachines = plan.act === null && rollout.under.length === 0
  if (!isBetweenMachines) {
    wait.gap = null
    return
  }
  const moved = rollout.moved.length
  // Before its first machine, the rollout cannot have degraded any app.
  if (moved === 0) wait.excused ??= 'next'
  if (wait.gap?.moved !== moved) {
    wait.gap = { moved, since: now, askedAt: null, askAt: now, answeredAt: now, short: null, rebuilding: [] }
  }
  askWhenDue(step, wait.gap)
}

/** Returns the rollout's wait, or a new wait with the excused apps that the previous leader announced. */
function waitOf(state: NodeState, { kind, number }: Rollout): AppsWait {
  const known = state.appsWaits.get(kind)
  if (known?.number === number) return known
  const inherited = state.heartbeats.view.excused?.find(
    (told) => told.kind === kind && told.number === number,
  )
  return { number, excused: inherited?.apps ?? null, abandoned: [], isApiAbandoned: false, gap: null }
}

function askWhenDue(step: Step, gap: Gap): void {
  const { now } = step
  if (now < gap.askAt) return
  if (gap.askedAt !== null) {
    const lacking = { state: 'unknown', reason: 'the query timed out' } as const
    takeApps(step, { kind: 'apps', at: gap.askedAt, lacking })
    return
  }
  gap.askedAt = now
  gap.askAt = after(step, APPS_ANSWER_MS)
  step.effects.push({ kind: 'ask-apps', at: now })
}

// --- deciding whether the next machine may restart -------------------------------------------------------

/** Handles the result of a query. The rollout continues once `gap.short` is empty. */
export function takeApps(step: Step, { at, lacking }: Extract<Event, { kind: 'apps' }>): void {
  for (const [kind, wait] of step.state.appsWaits) {
    const { gap } = wait
    if (gap?.askedAt !== at) continue
    if (lacking.state === 'known') takeAnswer(step, kind, wait, gap, lacking.value)
    else if (!awaitsApi(step, kind, wait, gap)) abandonApi(step, wait, gap, lacking.reason)
    gap.askedAt = null
    gap.askAt = gap.short?.length === 0 ? NEVER : after(step, APPS_POLL_MS)
  }
}

function takeAnswer(step: Step, kind: RolloutKind, wait: AppsWait, gap: Gap, lacking: Lacking): void {
  gap.answeredAt = step.now
  awaitRecoveredAgain(wait, lacking)
  if (wait.excused === 'next') wait.excused = brokenBeforehand(gap, lacking)
  const apps = appsToAwait(kind, wait, lacking)
  gap.rebuilding = lacking.rebuilding.filter((replica) => !isExcused(wait, replica))
  if (step.now >= gap.since + APPS_OVERDUE_MS) abandonOverdue(step, kind, wait, apps, lacking)
  const stillAwaited = apps.filter((app) => !wait.abandoned.includes(app))
  gap.short = [...stillAwaited, ...gap.rebuilding]
}

/** An abandoned app is awaited again once it has recovered, or once the API that hid its state has recovered. */
function awaitRecoveredAgain(wait: AppsWait, { short }: Lacking): void {
  wait.abandoned = wait.isApiAbandoned ? [] : wait.abandoned.filter((app) => short.includes(app))
  wait.isApiAbandoned = false
}

/** Returns what a rollout excuses as it begins or resumes. Only resuming between machines excuses volume rebuilds. */
const brokenBeforehand = ({ moved }: Gap, { short, rebuilding }: Lacking): readonly string[] =>
  moved > 0 ? [...short, ...rebuilding] : short

const isExcused = ({ excused }: AppsWait, name: string): boolean =>
  excused !== null && excused !== 'next' && excused.includes(name)

/** Returns the apps that lack replicas and are not excused. A rollout that stops pods also awaits starting replicas. */
function appsToAwait(kind: RolloutKind, wait: AppsWait, { short, starting }: Lacking): string[] {
  const stopsPods = kind !== 'settings'
  return short.filter((app) => !isExcused(wait, app) || (stopsPods && starting.includes(app)))
}

/** After the time limit, keeps waiting only for the apps that this rollout is known to have degraded. */
function abandonOverdue(
  step: Step,
  kind: RolloutKind,
  wait: AppsWait,
  apps: readonly string[],
  { short }: Lacking,
): void {
  const isExcusedListLost = wait.excused === null
  // In a rollback, the bad image may be what degraded the apps.
  const isRollback = kind === 'image' && planOf(step.state)?.os?.isBack === true
  if (isExcusedListLost || isRollback) wait.excused = short
  const excused = apps.filter((app) => isExcused(wait, app))
  abandon(step, wait, excused)
}

/** Whether the last answer still stands, although the Kubernetes API has not answered this query. */
function awaitsApi({ state, now }: Step, kind: RolloutKind, wait: AppsWait, gap: Gap): boolean {
  if (wait.isApiAbandoned) return false
  // New settings stop no pods, and a rollback that restores the datastore stops the API servers on purpose.
  const isOutageExpected = kind === 'settings' || (kind === 'image' && planOf(state)?.os?.restore != null)
  if (isOutageExpected && gap.short === null) return false
  return now < gap.answeredAt + APPS_UNKNOWN_MS
}

/** Stops waiting for the Kubernetes API and for the apps. Volume replicas that were rebuilding are still awaited. */
function abandonApi(step: Step, wait: AppsWait, gap: Gap, reason: string): void {
  if (!wait.isApiAbandoned) log(step, 'warn', 'rollout.apps-unknown', { reason })
  wait.isApiAbandoned = true
  if (wait.excused === 'next') wait.excused = null
  const apps = gap.short?.filter((name) => !gap.rebuilding.includes(name)) ?? []
  abandon(step, wait, apps)
  gap.short = gap.rebuilding
}

function abandon(step: Step, wait: AppsWait, apps: readonly string[]): void {
  const added = apps.filter((app) => !wait.abandoned.includes(app))
  if (added.length > 0) log(step, 'warn', 'rollout.stopped-waiting', { apps: joinNames(added) })
  wait.abandoned = [...wait.abandoned, ...added]
}

// --- reporting the wait ----------------------------------------------------------------------------------

/** Describes what a rollout has stopped waiting for, or returns null. Only the leader knows. */
export function appsAbandoned({ appsWaits }: NodeState, kind: RolloutKind): string | null {
  const wait = appsWaits.get(kind)
  if (wait?.abandoned.length) return `all replicas of ${joinNames(wait.abandoned)}`
  return wait?.isApiAbandoned ? APPS_STATUS : null
}

/**
 * Describes the apps that delay a rollout, as a phrase that completes "waits for …". Null if the rollout may continue.
 */
export function appsAwaited(state: NodeState, kind: RolloutKind): string | null {
  if (!isLeader(state)) return state.heartbeats.view.apps ?? null
  const gap = state.appsWaits.get(kind)?.gap ?? null
  if (gap === null || gap.short?.length === 0) return null
  if (gap.short === null) return APPS_STATUS
  return `all replicas of ${joinNames(gap.short)}`
}

export const isAwaitedLong = ({ appsWaits }: NodeState, kind: RolloutKind, now: Millis): boolean =>
  now >= (appsWaits.get(kind)?.gap?.since ?? NEVER) + APPS_OVERDUE_MS

export const appsWaitDeadlines = ({ appsWaits }: NodeState): Deadline[] =>
  [...appsWaits.values()].map(({ gap }) => ({ at: gap?.askAt ?? NEVER, why: 'asking for the apps' }))
