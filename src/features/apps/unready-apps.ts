/**
 * Reports the apps that stay unready. The status sees only the workloads that exist, so without this it would miss a
 * deleted workload, or a pod that still has an old configuration.
 */
import type { HostProblem } from '../../core/base/problem.ts'
import { manifestsOf } from '../../core/kubernetes/settings.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { runsControlPlane } from '../../host/distribution/control-plane.ts'
import type { Readiness } from './api.ts'
import type { AppState } from './app-report.ts'
import { judgeApp } from './core/verdict.ts'

/** A check reads all workloads, so it is rare. An app must be unready in two checks in a row. */
const CHECK_INTERVAL_MS = 5 * 60_000
/** While an app is reported, it is checked more often, so that its problem ends soon after its cause. */
const RECHECK_INTERVAL_MS = 15_000

interface UnreadyApp {
  readonly name: string
  readonly sha256: string
  readonly reason: string
  /** When this version was first found unready, on the monotonic clock. */
  readonly since: number
}

export function listUnreadyApps(
  apps: readonly Readiness[],
  previous: readonly UnreadyApp[],
  now: number,
): UnreadyApp[] {
  return apps.flatMap((app) => {
    const { name, sha256 } = app
    // A Job may run for hours.
    const blockers = app.blockers.filter(({ isRunning }) => !isRunning)
    const { verdict, reasons } = judgeApp({ state: 'applied' }, { ...app, blockers })
    // A failed Job and a failing CronJob have problems of their own.
    if (verdict !== 'not-ready') return []

    const since = previous.find((earlier) => earlier.name === name && earlier.sha256 === sha256)?.since ?? now
    return { name, sha256, reason: reasons[0] ?? '', since }
  })
}

/** Omits the apps that Kubernetes has refused, because `app.refused.NAME` reports them with the cause. */
export const unreadyAppProblems = (
  apps: readonly UnreadyApp[],
  checkedAt: number,
  states: readonly Pick<AppState, 'name' | 'state'>[],
): HostProblem[] =>
  apps
    .filter(({ since }) => checkedAt - since >= CHECK_INTERVAL_MS)
    .filter(({ name }) => !states.some((app) => app.name === name && app.state === 'refused'))
    .map(({ name, reason }) => ({
      code: `app.not-ready.${name}`,
      message: `the app ${name} is not ready: ${reason}`,
      hint: 'see `muster app list`. If an object of the app was deleted, apply the app again',
    }))

export function watchUnreadyApps(
  context: FeatureContext,
  readReadiness: () => Promise<Readiness[]>,
  readStates: () => AppState[],
): { problems(): HostProblem[]; stop(): void } {
  let unreadyApps: UnreadyApp[] = []
  let problems: HostProblem[] = []

  async function check(): Promise<number> {
    const { k3s } = context.settings()
    const canJudge = k3s !== null && manifestsOf(k3s).length > 0 && runsControlPlane(context)
    // An app that cannot be judged raises no alarm.
    const apps = canJudge ? await readReadiness().catch(() => []) : []

    const now = context.clock.monotonic()
    unreadyApps = listUnreadyApps(apps, unreadyApps, now)
    problems = unreadyAppProblems(unreadyApps, now, readStates())
    return problems.length > 0 ? RECHECK_INTERVAL_MS : CHECK_INTERVAL_MS
  }

  const loop = new ControllerLoop({ reconcile: check, isCoalesced: true })
  return { problems: () => problems, stop: () => void loop.stop() }
}
