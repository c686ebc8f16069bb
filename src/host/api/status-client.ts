/** Implements the part of the API client that `muster status` uses. The other routes' schemas are slow to load. */
import { DaemonApiError } from './errors.ts'
import { requireSupportedDaemon } from './release-check.ts'
import { STATUS_ROUTES } from './status-routes.ts'
import { createSocketTransport, type DaemonTransport, routeMethods } from './transport.ts'

export type StatusClient = ReturnType<typeof createStatusClient>

export const connectForStatus = (socketPath: string): StatusClient =>
  createStatusClient(createSocketTransport(socketPath))

export function createStatusClient(transport: DaemonTransport) {
  const methods = routeMethods(transport, STATUS_ROUTES)
  return {
    status: async (signal?: AbortSignal) => requireSupportedDaemon(await methods.status(signal)),
    /** Returns the cluster's health, or null on an API error, such as a missing permission. */
    health: (signal?: AbortSignal) =>
      methods.health(signal).catch((error: unknown) => {
        if (error instanceof DaemonApiError) return null
        throw error
      }),
  }
}
