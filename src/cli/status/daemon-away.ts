/** Handles requests to a daemon that may be starting, restarting or busy. */
import type { StatusDocument } from '../../core/status/status.ts'
import { DaemonApiError, NoDaemonError } from '../../host/api/errors.ts'
import type { StatusClient } from '../../host/api/status-client.ts'

/** The errors after which a request is worth retrying. */
export type DaemonAway = NoDaemonError | DaemonApiError

export function isDaemonAway(error: unknown): error is DaemonAway {
  if (error instanceof NoDaemonError) return true
  return error instanceof DaemonApiError && error.code === 'MUSTER_E_API_TIMEOUT'
}

/** Detects a daemon that is too old to know the route. The remote API reports unknown routes as forbidden. */
export const isUnknownRoute = (error: unknown): boolean =>
  error instanceof DaemonApiError &&
  (error.code === 'MUSTER_E_API_NOT_FOUND' ||
    (error.code === 'MUSTER_E_API_RIGHT' && error.message.startsWith('this concerns only one machine')))

/** Returns the status, the error if the daemon is temporarily unavailable, or null after Ctrl-C. */
export async function statusOrAway(
  client: StatusClient,
  leaving: AbortSignal,
): Promise<StatusDocument | DaemonAway | null> {
  try {
    return await client.status(leaving)
  } catch (error) {
    if (leaving.aborted) return null
    if (isDaemonAway(error)) return error
    throw error
  }
}
