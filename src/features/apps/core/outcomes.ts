/** Decides whether a version of an app has worked, and to which version a rollback returns. */
import * as z from 'zod'

/**
 * How a version has fared. `steady` has stayed ready, and `applied` is applied but its readiness cannot be checked.
 * Those two are final, so that a later outage does not discredit a version. The others follow each new observation.
 */
export const outcomeSchema = z.enum(['refused', 'not-ready', 'ready', 'steady', 'applied'])
export type Outcome = z.infer<typeof outcomeSchema>

/** A version. It has no outcome while it is pending, or if no server observed it while it was current. */
interface Judged {
  readonly outcome?: Outcome | undefined
}

export const isFinal = ({ outcome }: Judged): boolean => outcome === 'steady' || outcome === 'applied'
export const hasWorked = (version: Judged): boolean => version.outcome === 'ready' || isFinal(version)
export const hasFailed = ({ outcome }: Judged): boolean => outcome === 'refused' || outcome === 'not-ready'

/** How long an app must stay ready before its outcome is final. */
const STEADY_MS = 30_000
/** A crashing container without a readiness probe is briefly ready after each restart. */
const AFTER_RESTART_MS = 6_000

interface ApplyState {
  readonly state: 'applied' | 'pending' | 'refused'
  readonly isStalled?: boolean | undefined
}

interface ReadinessState {
  readonly blockers: readonly unknown[]
  readonly restarts: number
  readonly isUnknown: boolean
  readonly isUnreadable?: boolean | undefined
  readonly steadyMs?: number | undefined
}

/** Returns the outcome of an app's current version, or null if this observation does not tell. */
export function outcomeOf(
  { state, isStalled }: ApplyState,
  readiness: ReadinessState | undefined,
): Outcome | null {
  if (state === 'pending') return null
  if (state === 'refused') return isStalled ? 'not-ready' : 'refused'
  if (readiness === undefined || readiness.isUnreadable) return null
  const { blockers, isUnknown, restarts, steadyMs = 0 } = readiness
  if (blockers.length > 0) return 'not-ready'
  if (isUnknown) return 'applied'
  if (steadyMs >= STEADY_MS) return 'steady'
  if (restarts > 0 && steadyMs < AFTER_RESTART_MS) return null
  return 'ready'
}

/** Returns the versions to which a failed app could return: the last that worked, and the last that has not failed. */
export function fallbacksIn<V extends Judged>(versions: readonly V[]): V[] {
  const worked = versions.findLast(hasWorked)
  const notFailed = versions.findLast((version) => !hasFailed(version))
  return versions.filter((version) => version === worked || version === notFailed)
}

/**
 * Chooses the version for a rollback without --to. It never chooses one that Kubernetes refused.
 * @param current undefined for a removed app
 */
export function rollbackTarget<V extends Judged>(
  versions: readonly V[],
  current: V | undefined,
): V | undefined {
  const earlier = versions.filter((version) => version !== current)
  const worked = earlier.findLast(hasWorked)
  const needsRepair = current !== undefined && !hasWorked(current)
  if (needsRepair && worked !== undefined) return worked
  const notFailed = earlier.findLast((version) => !hasFailed(version))
  if (notFailed !== undefined) return notFailed
  return earlier.findLast(({ outcome }) => outcome !== 'refused')
}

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
export const isResultOf = (
  rollback: OpenRollback,
  newest: { readonly number: number; readonly sha256: string },
): boolean => newest.sha256 === rollback.sha256 && newest.number <= rollback.from + 1
