/**
 * Decides whether a site's apps have stayed ready for the soak time. Time in which their readiness is unknown does not
 * count (rule 26 of docs/protocol.md).
 */
import type { Health, ObservedReadiness } from './health.ts'

export type SoakObservation =
  | { readonly kind: 'unknown' | 'unready' | 'broken'; readonly why: string }
  | { readonly kind: 'ready'; readonly apps: readonly ObservedReadiness[] }

/** Returns the worst of a site's faults, or else its apps. */
export function computeObservation({ faults, apps }: Pick<Health, 'faults' | 'apps'>): SoakObservation {
  for (const kind of ['broken', 'unready', 'unknown'] as const) {
    const fault = faults.find((candidate) => candidate.kind === kind)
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

/**
 * Advances a site's soak by one observation.
 * @param elapsedMs the time since the previous observation
 */
export function soakAfter(
  soak: Soak,
  observation: SoakObservation,
  elapsedMs: number,
  rules: SoakRules,
): Soak {
  if (observation.kind === 'broken') return failSoak(soak, observation.why)
  const interruption = findInterruption(soak, observation)
  if (interruption !== null && soak.interruptions >= INTERRUPTIONS_MAX) {
    return failSoak(soak, `the soak was interrupted twice: ${interruption}`)
  }

  const timedSoak =
    interruption === null ? countTime(soak, observation, elapsedMs) : restartSoak(soak, elapsedMs)
  if (observation.kind !== 'ready') return waitForReadiness(timedSoak, observation, rules)
  const steadyMs =
    soak === NEW_SOAK
      ? initialSteadyMs(observation.apps, rules)
      : confirmedSteadyMs(timedSoak, observation.apps)
  return judgeSteadyTime({ ...timedSoak, why: interruption ?? '' }, steadyMs, observation.apps, rules)
}

const failSoak = (soak: Soak, reason: string): Soak => ({ ...soak, verdict: 'failed', why: reason })

/** The time between two observations counts as steady only if the apps were ready at both. */
function countTime(soak: Soak, observation: SoakObservation, elapsedMs: number): Soak {
  const wasReady = soak.verdict !== 'waiting'
  if (wasReady && observation.kind === 'ready') return { ...soak, steadyMs: soak.steadyMs + elapsedMs }
  return { ...soak, waitedMs: soak.waitedMs + elapsedMs }
}

const restartSoak = (soak: Soak, elapsedMs: number): Soak => ({
  ...soak,
  interruptions: soak.interruptions + 1,
  steadyMs: 0,
  waitedMs: soak.waitedMs + elapsedMs,
})

function waitForReadiness(
  soak: Soak,
  observation: Exclude<SoakObservation, { kind: 'ready' }>,
  rules: SoakRules,
): Soak {
  // While readiness is unknown, keep the last ready apps, so that a restart in the meantime is still noticed.
  const apps = observation.kind === 'unknown' ? soak.apps : null
  if (soak.waitedMs > rules.timeoutMs) return failSoak({ ...soak, apps }, `timed out: ${observation.why}`)
  return { ...soak, apps, verdict: 'waiting', why: observation.why }
}

/** Limits the steady time to the site's report, which covers pods that were replaced or unready between observations. */
function confirmedSteadyMs({ steadyMs }: Soak, apps: readonly ObservedReadiness[]): number {
  const reportedMs = apps.map((app) => app.steadyMs)
  return Math.min(steadyMs, ...reportedMs)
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
    return failSoak(soak, 'timed out: the apps’ pods or the cluster’s plan keep changing')
  }
  const verdict = steadyMs >= rules.soakMs ? 'passed' : 'soaking'
  return { ...soak, steadyMs, lostMs, apps, verdict }
}

function findInterruption({ apps }: Soak, observation: SoakObservation): string | null {
  if (apps === null || observation.kind === 'unknown') return null
  if (observation.kind !== 'ready') return observation.why
  for (const { name, sha256, restarts } of observation.apps) {
    const previous = apps.find((app) => app.name === name)
    if (previous?.sha256 !== sha256) return `the app ${name} has changed`
    if (previous.restarts !== restarts) return `the app ${name} has restarted`
  }
  return null
}

/**
 * Returns the part of the soak that passed before the first observation. A site without apps cannot report it, and is
 * watched for the whole time, unless the run changes nothing.
 */
function initialSteadyMs(apps: readonly ObservedReadiness[], { soakMs, hasChanges }: SoakRules): number {
  if (apps.length === 0) return hasChanges ? 0 : soakMs
  return Math.min(...apps.map(({ steadyMs }) => steadyMs))
}
