/** Declares the API routes for shutting down the cluster. */

import { timeoutSchema } from '../../core/shutdown/request.ts'
import { issuerSchema } from '../../host/api/request-schemas.ts'
import { post, type RouteTable } from '../../host/api/route.ts'
import { shutdownProgressSchema } from './core/stages.ts'

export const SHUTDOWN_ROUTES = {
  /** Powers off all machines, and streams progress until this one powers off. Disconnecting does not cancel it. */
  shutdown: post('/v1/shutdown', 'power', {
    request: issuerSchema.extend({ timeoutMs: timeoutSchema }),
    lines: shutdownProgressSchema,
    needsServer: true,
  }),
} satisfies RouteTable
