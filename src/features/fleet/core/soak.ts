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
  if (seen.kind === 'broken') return { ...soak, verdict: 'failed', why: seen.why }
  const interruption = interruptionOf(soak, seen)
  const interruptions = soak.interruptions + Number(interruption !== null)
  if (interruptions > INTERRUPTIONS_MAX)
    return { ...soak, verdict: 'failed', why: `the soak was interrupted twice: ${interruption}` }
  const isSteady = interruption === null && seen.kind === 'ready' && soak.verdict !== 'waiting'
  const waitedMs = soak.waitedMs + (isSteady ? 0 : elapsedMs)
  const watchedMs = interruption === null ? soak.steadyMs + (isSteady ? elapsedMs : 0) : 0
  const next = { ...soak, interruptions, waitedMs, steadyMs: watchedMs }
  if (seen.kind !== 'ready') {
    const apps = seen.kind === 'unknown' ? soak.apps : null
    return waitedMs > rules.timeoutMs
      ? { ...next, apps, verdict: 'failed', why: `timed out: ${seen.why}` }
      : { ...next, apps, verdict: 'waiting', why: seen.why }
  }
  // The site's report also covers pods that were replaced or unready between two observations.
  const steadyMs =
    soak === NEW_SOAK
      ? steadyBefore(seen.apps, rules)
      : Math.min(watchedMs, ...seen.apps.flatMap((app) => app.steadyMs ?? []))
  const lostMs = soak.lostMs + Math.max(0, Math.min(watchedMs, rules.soakMs) - steadyMs)
  if (lostMs > rules.soakMs + rules.timeoutMs)
    return {
      ...next,
      verdict: 'failed',
      why: 'timed out: the apps’ pods or the cluster’s plan keep changing',
    }
  const verdict = steadyMs >= rules.soakMs ? 'passed' : 'soaking'
  return { ...next, steadyMs, lostMs, apps: seen.apps, verdict, why: interruption ?? '' }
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
  const times = apps.map(({ steadyMs, restarts }) => steadyMs ?? (restarts > 0 ? 0 : unreported))
  return times.length === 0 ? unreported : Math.min(...times)
}
