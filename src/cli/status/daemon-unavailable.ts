/** Handles requests to a daemon that may be starting, restarting or busy. */
import type { StatusDocument } from '../../core/status/status.ts'
import { DaemonApiError, NoDaemonError } from '../../host/api/errors.ts'
import type { StatusClient } from '../../host/api/status-client.ts'

/** The errors after which a request is worth retrying. */
export type DaemonUnavailableError = NoDaemonError | DaemonApiError

export function isDaemonUnavailable(error: unknown): error is DaemonUnavailableError {
  if (error instanceof NoDaemonError) return true
  return error instanceof DaemonApiError && error.code === 'MUSTER_E_API_TIMEOUT'
}

/** Returns the status, the error if the daemon is temporarily unavailable, or null after Ctrl-C. */
export async function statusOrUnavailable(
  client: Pick<StatusClient, 'status'>,
  stopSignal: AbortSignal,
): Promise<StatusDocument | DaemonUnavailableError | null> {
  try {
    return await client.status(stopSignal)
  } catch (error) {
    if (stopSignal.aborted) return null
    if (isDaemonUnavailable(error)) return error
    throw error
  }
}
