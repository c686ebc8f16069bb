/** Decides whether a version of an app has worked, and to which version a rollback returns. */
import * as z from 'zod'
import { type AppFindings, type ApplyState, judgeApp } from './verdict.ts'

/**
 * How a version has fared. `steady` has stayed ready, and `applied` is applied but its readiness cannot be checked.
 * Those two become final after TRIAL_DURATION_MS, so that a later outage does not discredit a version.
 */
export const outcomeSchema = z.enum(['refused', 'not-ready', 'ready', 'steady', 'applied'])
export type Outcome = z.infer<typeof outcomeSchema>

/** A version. It has no outcome while it is pending, or if no server observed it while it was current. */
interface VersionOutcome {
  readonly outcome?: Outcome | undefined
  readonly readyMs?: number | undefined
}

/** How long an app must stay ready before its outcome is final. */
const TRIAL_DURATION_MS = 5 * 60_000
/** How long an app must stay ready to count as much as a version that ran for weeks. */
const PROVEN_AFTER_MS = 60 * 60_000

const isSteady = ({ outcome }: VersionOutcome): boolean => outcome === 'steady' || outcome === 'applied'

/** Releases up to 0.6.0 record no time, and a version that they found steady may have run for weeks. */
const readyMsOf = (version: VersionOutcome): number =>
  version.readyMs ?? (isSteady(version) ? PROVEN_AFTER_MS : 0)

const isFinal = (version: VersionOutcome): boolean => readyMsOf(version) >= TRIAL_DURATION_MS

export const isProven = (version: VersionOutcome): boolean => readyMsOf(version) >= PROVEN_AFTER_MS

export const hasStayedReady = (version: VersionOutcome): boolean => readyMsOf(version) > 0

export const hasWorked = (version: VersionOutcome): boolean =>
  version.outcome === 'ready' || isSteady(version)

export const wasReady = (version: VersionOutcome): boolean => hasWorked(version) || hasStayedReady(version)

export const hasFailed = ({ outcome }: VersionOutcome): boolean =>
  outcome === 'refused' || outcome === 'not-ready'

/** How long an app must stay ready to count as steady. */
const STEADY_AFTER_MS = 30_000
/** A crashing container without a readiness probe is briefly ready after each restart. */
const RESTART_GRACE_MS = 6_000

interface ReadinessState extends AppFindings {
  readonly restarts: number
  readonly steadyMs?: number | undefined
  readonly sinceRestartMs?: number | undefined
  readonly crashingRevision?: 'only' | 'previous' | undefined
}

/** Returns the outcome of an app's current version, or null if this observation does not tell. */
export function computeOutcome(
  app: ApplyState & { readonly isStalled?: boolean | undefined },
  readiness: ReadinessState | undefined,
): Outcome | null {
  const { verdict } = judgeApp(app, readiness)
  if (verdict === 'pending' || verdict === 'unknown') return null
  if (verdict === 'refused' && !app.isStalled) return 'refused'
  if (verdict === 'unchecked') return 'applied'
  if (verdict !== 'ready') return 'not-ready'

  const { restarts = 0, steadyMs = 0 } = readiness ?? {}
  if (steadyMs >= STEADY_AFTER_MS) return 'steady'
  if (restarts > 0 && steadyMs < RESTART_GRACE_MS) return null
  return 'ready'
}

/** Adds an observation to a version. The time is rounded down, so that few observations change the stored history. */
export function withOutcome<V extends VersionOutcome>(version: V, outcome: Outcome, steadyMs: number): V {
  const observedMs = isSteady({ outcome }) ? steadyMs - (steadyMs % STEADY_AFTER_MS) : 0
  const readyMs = Math.min(PROVEN_AFTER_MS, Math.max(readyMsOf(version), observedMs))
  return isFinal(version) ? { ...version, readyMs } : { ...version, outcome, readyMs }
}

const hasJustRestarted = ({ sinceRestartMs }: ReadinessState): boolean =>
  sinceRestartMs !== undefined && sinceRestartMs < TRIAL_DURATION_MS

/** Whether an app is not ready, or is ready only since a recent restart of a container. */
const isFailing = (readiness: ReadinessState): boolean =>
  judgeApp({ state: 'applied' }, readiness).reasons.length > 0 || hasJustRestarted(readiness)

/** Returns the version that has stayed ready for longest. Among equals, it returns the newest. */
export function longestReadyVersion<V extends VersionOutcome>(versions: readonly V[]): V | undefined {
  const longestMs = Math.max(0, ...versions.map(readyMsOf))
  return longestMs === 0 ? undefined : versions.findLast((version) => readyMsOf(version) === longestMs)
}

/** Returns the versions to which a failed app could return. */
export function fallbackVersions<V extends VersionOutcome>(versions: readonly V[]): V[] {
  const notFailed = versions.findLast((version) => !hasFailed(version))
  const fallbacks = [
    longestReadyVersion(versions),
    versions.findLast(isFinal),
    versions.findLast(hasWorked),
    notFailed,
  ]
  return versions.filter((version) => fallbacks.includes(version))
}

interface Candidate extends VersionOutcome {
  readonly content: string
  readonly archives: readonly { readonly sha256: string }[]
}

const contentKey = ({ content, archives }: Candidate): string =>
  [content, ...archives.map(({ sha256 }) => sha256).sort()].join()

/** Whether two versions have the same manifest and the same builds of their uploaded images. */
export const isSameContent = (a: Candidate, b: Candidate): boolean => contentKey(a) === contentKey(b)

/**
 * Lists the versions that are failing now. After an update that was refused or never started, the crashing pods are
 * those of an earlier version.
 * @param readiness undefined if no server can tell
 */
export function failingVersions<V extends VersionOutcome>(
  versions: readonly V[],
  current: V | undefined,
  readiness: ReadinessState | undefined,
): V[] {
  if (current === undefined) return []
  const isFailingNow = readiness !== undefined && isFailing(readiness)
  if (hasWorked(current) && !isFailingNow) return []

  const accepted = versions.filter(({ outcome }) => outcome !== 'refused')
  if (readiness?.crashingRevision === 'only') return [current, ...accepted.slice(-1)]
  if (readiness?.crashingRevision === 'previous') {
    return [current, ...accepted.slice(0, -1).filter(wasReady).slice(-1)]
  }
  return [current]
}

/**
 * Chooses the version for a rollback without --to. It never chooses one that Kubernetes refused, or one with the
 * content that is failing now.
 * @param current undefined for a removed app
 * @param readiness undefined if no server can tell
 */
export function rollbackTarget<V extends Candidate>(
  versions: readonly V[],
  current: V | undefined,
  readiness: ReadinessState | undefined,
): V | undefined {
  const failing = failingVersions(versions, current, readiness)
  const earlier = versions.filter((version) => version !== current)
  if (failing.length === 0) return lastUsableVersion(earlier)

  const candidates = earlier.filter(
    (version) => !failing.some((failingVersion) => isSameContent(version, failingVersion)),
  )
  const runningVersion = stillRunningVersion(versions, readiness)
  if (runningVersion !== undefined && candidates.includes(runningVersion)) return runningVersion
  return candidates.findLast(isFinal) ?? candidates.findLast(hasWorked) ?? lastUsableVersion(candidates)
}

/**
 * Returns the last version that became ready, unless it is known to have failed since. An update that is refused or never
 * becomes ready leaves that version's pods running, but stops its recorded time, so a short time does not count against it.
 */
function stillRunningVersion<V extends VersionOutcome>(
  versions: readonly V[],
  readiness: ReadinessState | undefined,
): V | undefined {
  const lastReady = versions.findLast(wasReady)
  if (lastReady === undefined || !hasWorked(lastReady)) return undefined
  const ownsAllPods = lastReady === versions.findLast(({ outcome }) => outcome !== 'refused')
  if (ownsAllPods && readiness !== undefined && hasJustRestarted(readiness)) return undefined
  return lastReady
}

/** Returns the newest version that has not failed, or else the newest that Kubernetes did not refuse. */
const lastUsableVersion = <V extends VersionOutcome>(versions: readonly V[]): V | undefined =>
  versions.findLast((version) => !hasFailed(version)) ??
  versions.findLast(({ outcome }) => outcome !== 'refused')

/** A rollback that a command has begun but not finished. */
export const openRollbackSchema = z.object({
  /** The newest version when the rollback began. */
  from: z.int(),
  to: z.int(),
  /** The checksum of the manifest that the rollback sends. */
  sha256: z.string().max(64),
})
export type OpenRollback = z.infer<typeof openRollbackSchema>

/** Whether the newest version is the result of this rollback, so that another rollback would undo it. */
export const isResultOfRollback = (
  rollback: OpenRollback,
  newest: { readonly number: number; readonly sha256: string },
): boolean => newest.sha256 === rollback.sha256 && newest.number <= rollback.from + 1
