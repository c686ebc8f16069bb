/** Turns the errors of one site into values, so that the run can continue with the other sites. */
import { EXIT } from '../../../cli/framework/errors.ts'
import { toFailure } from '../../../cli/framework/failure.ts'
import { isNoAccess } from '../../../cli/sites/site-problems.ts'
import { RelayError } from '../../../host/api/remote/relay-client.ts'
import type { SiteProblem } from '../core/site-state.ts'
import type { Site } from './differences.ts'
import { withKeyNames } from './folder-reader.ts'

/** Rethrows an unexpected error. */
export function toSiteProblem(error: unknown, { options }: Pick<Site, 'options'>): SiteProblem {
  const failure = toFailure(error)
  if (failure === null) throw error

  const reason = withKeyNames(failure.explanations[0]?.message ?? failure.message)
  // An earlier run of this release may have removed the key, and the site's soak is then unknown.
  if (options.removeOwnKey && failure.code === 'MUSTER_E_API_KEY') {
    return { reason, hint: 'continue with a key that the folder lists' }
  }

  const hint = withKeyNames(failure.hint)
  if (!isNoAccess(failure.code)) return { reason, hint }
  return { reason, hint, cause: failure.data.isMissing === true ? 'no-context' : 'no-access' }
}

export const isSiteUnreachable = (error: unknown): boolean => toFailure(error)?.exitCode === EXIT.noDaemon

export const needsRetryFlag = (error: unknown): boolean => toFailure(error)?.data.needsRetry === true

/** Whether a guard refused only because the site could not tell what the change would delete. */
export const isUncertain = (error: unknown): boolean => toFailure(error)?.data.isUncertain === true

export const findRelayAnswer = (error: unknown): RelayError['answer'] =>
  error instanceof Error && error.cause instanceof RelayError ? error.cause.answer : null

/** Returns how long ago this computer or a rendezvous last saw a site that has not answered, or null if that is unknown. */
export function lastSeenMs(error: unknown, { savedContext, context }: Site): number | null {
  const answer = findRelayAnswer(error)
  // Any other answer from the rendezvous does not show that the site is offline, so it counts as just seen.
  if (answer !== null && answer.kind !== 'offline') return 0

  const lastSeenAt = savedContext instanceof Error ? null : savedContext.seen
  const savedMs = context.io.now().getTime() - (Date.parse(lastSeenAt ?? '') || 0)
  if (answer?.forMs != null) return Math.min(answer.forMs, savedMs)
  // muster does not update a shared contexts file, so an old time in that file proves nothing.
  return context.io.env.MUSTER_KEY_FILE ? null : savedMs
}
