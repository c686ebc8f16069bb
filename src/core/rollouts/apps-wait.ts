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
    else follow(step, rollout, plan.act === null && rollout.under.length === 0)
  }
  const awaited = ROLLOUT_KINDS.find((kind) => isDelayed(state.appsWaits.get(kind)?.gap, step.now))
  // Tell the other nodes which apps were already broken when each rollout began. Otherwise a new leader would delay the
  // rollout by up to five minutes, waiting for those apps.
  const excused = [...state.appsWaits].flatMap(
    ([kind, { number, excused: apps }]) => excusedAppsSchema.safeParse({ kind, number, apps }).data ?? [],
  )
  setAwaitedApps(
    state,
    awaited && appsAwaited(state, awaited)?.slice(0, 400),
    excused.length > 0 ? excused : undefined,
  )
}

/** Whether to tell the other nodes about a wait. The first query usually ends the wait within a moment. */
const isDelayed = (gap: Gap | null | undefined, now: Millis): boolean =>
  gap != null && (gap.short === null ? now >= gap.since + APPS_POLL_MS : gap.short.length > 0)

function follow(step: Step, rollout: Rollout, isFree: boolean): void {
  const { state, now } = step
  const { kind, number } = rollout
  const moved = rollout.moved.length
  const known = state.appsWaits.get(kind)
  const inherited = state.heartbeats.view.excused?.find(
    (told) => told.kind === kind && told.number === number,
  )
  const wait: AppsWait =
    known?.number === number
      ? known
      : { number, excused: inherited?.apps ?? null, abandoned: [], isApiAbandoned: false, gap: null }
  state.appsWaits.set(kind, wait)
  if (rollout.state !== 'running' || (moved === 0 && isFree && wait.excused === null)) wait.excused = 'next'
  if (rollout.state !== 'running' || !isFree) {
    wait.gap = null
    return
  }
  if (wait.gap?.moved !== moved)
    wait.gap = { moved, since: now, askedAt: null, askAt: now, answeredAt: now, short: null, rebuilding: [] }
  const { gap } = wait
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

export function takeApps(step: Step, { at, lacking }: Extract<Event, { kind: 'apps' }>): void {
  for (const [kind, wait] of step.state.appsWaits) {
    const { gap } = wait
    if (gap?.askedAt !== at) continue
    if (lacking.state === 'known') takeAnswer(step, kind, wait, gap, lacking.value)
    else if (!awaitsApi(step, kind, wait, gap)) {
      if (!wait.isApiAbandoned) log(step, 'warn', 'rollout.apps-unknown', { reason: lacking.reason })
      wait.isApiAbandoned = true
      if (wait.excused === 'next') wait.excused = null
      abandon(step, wait, gap.short?.filter((app) => !gap.rebuilding.includes(app)) ?? [])
      gap.short = gap.rebuilding
    }
    gap.askedAt = null
    gap.askAt = gap.short?.length === 0 ? NEVER : after(step, APPS_POLL_MS)
  }
}

/** Whether the last answer still stands, although the Kubernetes API has not answered this query. */
function awaitsApi({ state, now }: Step, kind: RolloutKind, wait: AppsWait, gap: Gap): boolean {
  // New settings stop no pods, and a rollback that restores the datastore stops the API servers on purpose.
  const isExpected = kind === 'settings' || (kind === 'image' && planOf(state)?.os?.restore != null)
  if (wait.isApiAbandoned || (isExpected && gap.short === null)) return false
  return now < gap.answeredAt + APPS_UNKNOWN_MS
}

function takeAnswer(
  step: Step,
  kind: RolloutKind,
  wait: AppsWait,
  gap: Gap,
  { short, starting, rebuilding }: Lacking,
): void {
  const { state, now } = step
  gap.answeredAt = now
  // An app is awaited again once it has recovered, or once the API that hid its state has.
  wait.abandoned = wait.isApiAbandoned ? [] : wait.abandoned.filter((app) => short.includes(app))
  wait.isApiAbandoned = false
  if (wait.excused === 'next') wait.excused = gap.moved > 0 ? [...short, ...rebuilding] : short
  const excused = new Set(wait.excused)
  const isStarting = (app: string): boolean => kind !== 'settings' && starting.includes(app)
  const awaited = short.filter((app) => !excused.has(app) || isStarting(app))
  if (now >= gap.since + APPS_OVERDUE_MS) {
    // Only an app that this rollout has degraded blocks it for longer. In a rollback, the bad image may be the cause.
    const isBlameless = wait.excused === null || (kind === 'image' && planOf(state)?.os?.isBack === true)
    abandon(step, wait, isBlameless ? awaited : awaited.filter((app) => excused.has(app)))
    if (isBlameless) wait.excused = short
  }
  gap.rebuilding = rebuilding.filter((replica) => !excused.has(replica))
  gap.short = [...awaited.filter((app) => !wait.abandoned.includes(app)), ...gap.rebuilding]
}

function abandon(step: Step, wait: AppsWait, apps: readonly string[]): void {
  const added = apps.filter((app) => !wait.abandoned.includes(app))
  if (added.length > 0) log(step, 'warn', 'rollout.stopped-waiting', { apps: joinNames(added) })
  wait.abandoned = [...wait.abandoned, ...added]
}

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
