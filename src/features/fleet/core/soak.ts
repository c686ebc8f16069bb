/** Decides whether a site's apps have stayed ready for the soak time (rule 26 of docs/protocol.md). */
import type { Health, ObservedReadiness } from './health.ts'

export type Observation =
  | { readonly kind: 'unknown' | 'unready' | 'broken'; readonly why: string }
  | { readonly kind: 'ready'; readonly apps: readonly ObservedReadiness[] }

/** Returns the worst of a site's faults, or else its apps. */
export function observationOf({ faults, apps }: Pick<Health, 'faults' | 'apps'>): Observation {
  for (const kind of ['broken', 'unready', 'unknown'] as const) {
    const fault = faults.find((each) => each.kind === kind)
    if (fault !== undefined) return { kind, why: fault.why }
  }
  return { kind: 'ready', apps }
}

export interface SoakRules {
  readonly soakMs: number
  readonly timeoutMs: number
  /** Whether this run changes any site. */
  readonly hasChanges: boolean
}

export interface Soak {
  readonly verdict: 'waiting' | 'soaking' | 'passed' | 'failed'
  readonly why: string
  readonly steadyMs: number
  /** The total time during which the apps were not known to be ready. */
  readonly waitedMs: number
  /** The total soak time that was discarded, because the site reported a shorter steady time. */
  readonly lostMs: number
  readonly interruptions: number
  /** The apps when they were last ready, or null if they have been unready since. */
  readonly apps: readonly ObservedReadiness[] | null
}

export const NEW_SOAK: Soak = {
  verdict: 'waiting',
  why: '',
  steadyMs: 0,
  waitedMs: 0,
  lostMs: 0,
  interruptions: 0,
  apps: null,
}

/** One interruption only starts the soak again, because many apps exit once while their database starts. */
const INTERRUPTIONS_MAX = 1

/** @param elapsedMs the time since the previous observation */
export function soakAfter(soak: Soak, seen: Observation, elapsedMs: number, rules: SoakRules): Soak {
  if (seen.kind === 'broken') return failed(soak, seen.why)
  const interruption = interruptionOf(soak, seen)
  if (interruption !== null && soak.interruptions >= INTERRUPTIONS_MAX) {
    return failed(soak, `the soak was interrupted twice: ${interruption}`)
  }
  const timed = interruption === null ? countTime(soak, seen, elapsedMs) : startAgain(soak, elapsedMs)
  if (seen.kind !== 'ready') return waitForReadiness(timed, seen, rules)
  const steadyMs = soak === NEW_SOAK ? steadyBefore(seen.apps, rules) : confirmedSteadyMs(timed, seen.apps)
  return judgeSteadyTime({ ...timed, why: interruption ?? '' }, steadyMs, seen.apps, rules)
}

const failed = (soak: Soak, why: string): Soak => ({ ...soak, verdict: 'failed', why })

/** The time between two observations counts as steady only if the apps were ready at both. */
function countTime(soak: Soak, seen: Observation, elapsedMs: number): Soak {
  const wasReady = soak.verdict !== 'waiting'
  if (wasReady && seen.kind === 'ready') return { ...soak, steadyMs: soak.steadyMs + elapsedMs }
  return { ...soak, waitedMs: soak.waitedMs + elapsedMs }
}

const startAgain = (soak: Soak, elapsedMs: number): Soak => ({
  ...soak,
  interruptions: soak.interruptions + 1,
  steadyMs: 0,
  waitedMs: soak.waitedMs + elapsedMs,
})

function waitForReadiness(soak: Soak, seen: Exclude<Observation, { kind: 'ready' }>, rules: SoakRules): Soak {
  // While readiness is unknown, keep the last ready apps, so that a restart in the meantime is still noticed.
  const apps = seen.kind === 'unknown' ? soak.apps : null
  if (soak.waitedMs > rules.timeoutMs) return failed({ ...soak, apps }, `timed out: ${seen.why}`)
  return { ...soak, apps, verdict: 'waiting', why: seen.why }
}

/** Limits the steady time to the site's report, which covers pods that were replaced or unready between observations. */
function confirmedSteadyMs({ steadyMs }: Soak, apps: readonly ObservedReadiness[]): number {
  const reported = apps.flatMap((app) => app.steadyMs ?? [])
  return Math.min(steadyMs, ...reported)
}

/** Passes the soak once the apps have been steady for long enough. Fails it if its progress keeps being discarded. */
function judgeSteadyTime(
  soak: Soak,
  steadyMs: number,
  apps: readonly ObservedReadiness[],
  rules: SoakRules,
): Soak {
  const progressMs = Math.min(soak.steadyMs, rules.soakMs)
  const lostMs = soak.lostMs + Math.max(0, progressMs - steadyMs)
  if (lostMs > rules.soakMs + rules.timeoutMs) {
    return failed(soak, 'timed out: the apps’ pods or the cluster’s plan keep changing')
  }
  const verdict = steadyMs >= rules.soakMs ? 'passed' : 'soaking'
  return { ...soak, steadyMs, lostMs, apps, verdict }
}

function interruptionOf({ apps }: Soak, seen: Observation): string | null {
  if (apps === null || seen.kind === 'unknown') return null
  if (seen.kind !== 'ready') return seen.why
  for (const { name, sha256, restarts } of seen.apps) {
    const before = apps.find((app) => app.name === name)
    if (before?.sha256 !== sha256) return `the app ${name} has changed`
    if (before.restarts !== restarts) return `the app ${name} has restarted`
  }
  return null
}

/**
 * Returns the part of the soak that passed before the first observation. A site with 0.4.0 or without apps cannot report
 * it. Such a site is watched for the whole time, unless the run changes nothing and no container has ever restarted.
 */
function steadyBefore(apps: readonly ObservedReadiness[], { soakMs, hasChanges }: SoakRules): number {
  const unreported = hasChanges ? 0 : soakMs
  if (apps.length === 0) return unreported
  const times = apps.map(({ steadyMs, restarts }) => {
    if (steadyMs !== undefined) return steadyMs
    return restarts > 0 ? 0 : unreported
  })
  return Math.min(...times)
}
