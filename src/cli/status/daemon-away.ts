/** For a daemon that may be starting, restarting or busy. */
import type { StatusDocument } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { DaemonApiError, NoDaemonError } from '../../host/api/errors.ts'

/** Ask again after these. Others would only repeat themselves. */
export type DaemonAway = NoDaemonError | DaemonApiError

export function isDaemonAway(error: unknown): error is DaemonAway {
  if (error instanceof NoDaemonError) return true
  return error instanceof DaemonApiError && error.code === 'MUSTER_E_API_TIMEOUT'
}

/** The daemon is older than the request. From elsewhere, it denies what it does not know. */
export const isUnknownRoute = (error: unknown): boolean =>
  error instanceof DaemonApiError &&
  (error.code === 'MUSTER_E_API_NOT_FOUND' ||
    (error.code === 'MUSTER_E_API_RIGHT' && error.message.startsWith('this concerns only one machine')))

/** Null after Ctrl-C. */
export async function statusOrAway(
  client: DaemonClient,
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
