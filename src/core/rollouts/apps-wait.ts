/**
 * Makes a rollout wait after each machine until the apps have all their replicas again. A machine is healthy long
 * before its pods are, so restarting the next machine at once could stop an app's last ready replica.
 *
 * Apps that already lacked replicas when the rollout began or was resumed are ignored. The rollout also does not wait
 * for apps while the Kubernetes API is down, because the rollout may be the fix.
 */
import type { Millis } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { after, type Deadline, NEVER, type Step } from '../base/step.ts'
import { APPS_ANSWER_MS, APPS_OVERDUE_MS, APPS_POLL_MS } from '../base/timing.ts'
import { setAwaitedApps } from '../consensus/heartbeats.ts'
import { isLeader, planOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf } from '../plan/rollout.ts'
import type { NodeState } from '../state.ts'
import { excusedAppsSchema } from './excused-apps.ts'
import type { AppsWait } from './state.ts'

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
  const awaited = ROLLOUT_KINDS.find((kind) => state.appsWaits.get(kind)?.gap?.short?.length)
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

function follow(step: Step, rollout: Rollout, isFree: boolean): void {
  const { state, now } = step
  const { kind, number } = rollout
  const moved = rollout.moved.length
  const known = state.appsWaits.get(kind)
  const inherited = state.heartbeats.view.excused?.find(
    (told) => told.kind === kind && told.number === number,
  )
  const wait: AppsWait =
    known?.number === number ? known : { number, excused: inherited?.apps ?? null, gap: null }
  state.appsWaits.set(kind, wait)
  if (rollout.state !== 'running' || (moved === 0 && isFree && wait.excused === null)) wait.excused = 'next'
  if (rollout.state !== 'running' || !isFree) {
    wait.gap = null
    return
  }
  if (wait.gap?.moved !== moved)
    wait.gap = { moved, since: now, askedAt: null, askAt: now, short: null, rebuilding: [] }
  const { gap } = wait
  if (now < gap.askAt) return
  if (gap.askedAt !== null && gap.rebuilding.length === 0) {
    gap.askedAt = null
    gap.short = []
    gap.askAt = NEVER
    return
  }
  gap.askedAt = now
  gap.askAt = after(step, APPS_ANSWER_MS)
  step.effects.push({ kind: 'ask-apps', at: now })
}

export function takeApps(step: Step, { at, short, rebuilding = [] }: Extract<Event, { kind: 'apps' }>): void {
  const { state, now } = step
  for (const [kind, wait] of state.appsWaits) {
    const { gap } = wait
    if (gap?.askedAt !== at) continue
    // An OS rollback stops waiting for apps after a timeout, because the broken image may keep their pods unready.
    const isRollback = kind === 'image' && planOf(state)?.os?.isBack === true
    const isOverdue = (wait.excused === null || isRollback) && now >= gap.since + APPS_OVERDUE_MS
    const isResumed = wait.excused === 'next' && gap.moved > 0
    const lacking = short && [...short, ...rebuilding]
    const excused = isResumed ? lacking : wait.excused === 'next' || isOverdue ? short : wait.excused
    wait.excused = excused
    const known = new Set(excused)
    if (lacking !== null) gap.rebuilding = rebuilding.filter((one) => !known.has(one))
    gap.short = lacking?.filter((app) => !known.has(app)) ?? gap.rebuilding
    gap.askedAt = null
    gap.askAt = gap.short.length === 0 ? NEVER : after(step, APPS_POLL_MS)
  }
}

/**
 * Describes the apps that delay a rollout, as a phrase that completes "waits for …". Null if the rollout may continue.
 */
export function appsAwaited(state: NodeState, kind: RolloutKind): string | null {
  if (!isLeader(state)) return state.heartbeats.view.apps ?? null
  const gap = state.appsWaits.get(kind)?.gap ?? null
  if (gap === null || gap.short?.length === 0) return null
  if (gap.short === null) return 'Kubernetes to report the status of the apps'
  return `all replicas of ${joinNames(gap.short)}`
}

export const isAwaitedLong = ({ appsWaits }: NodeState, kind: RolloutKind, now: Millis): boolean =>
  now >= (appsWaits.get(kind)?.gap?.since ?? NEVER) + APPS_OVERDUE_MS

export const appsWaitDeadlines = ({ appsWaits }: NodeState): Deadline[] =>
  [...appsWaits.values()].map(({ gap }) => ({ at: gap?.askAt ?? NEVER, why: 'asking for the apps' }))
