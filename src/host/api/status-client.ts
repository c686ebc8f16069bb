/** Implements the part of the API client that `muster status` uses. The other routes' schemas are slow to load. */
import { DaemonApiError } from './errors.ts'
import { STATUS_ROUTES } from './status-routes.ts'
import { createSocketTransport, type DaemonTransport, routeMethods } from './transport.ts'

export type StatusClient = ReturnType<typeof createStatusClient>

export const connectForStatus = (socketPath: string): StatusClient =>
  createStatusClient(createSocketTransport(socketPath))

export function createStatusClient(transport: DaemonTransport) {
  const methods = routeMethods(transport, STATUS_ROUTES)
  return {
    status: methods.status,
    /** Returns the cluster's health, or null on an API error, such as an older daemon or a missing permission. */
    health: (signal?: AbortSignal) =>
      methods.health(signal).catch((error: unknown) => {
        if (error instanceof DaemonApiError) return null
        throw error
      }),
  }
}
