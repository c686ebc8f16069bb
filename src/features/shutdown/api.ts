/** Declares the API routes for shutting down the cluster. */

import { timeoutSchema } from '../../core/shutdown/order.ts'
import { issuerSchema } from '../../host/api/request-schemas.ts'
import type { RouteTable } from '../../host/api/route.ts'
import { post } from '../../host/api/route.ts'
import { shutdownProgressSchema } from './core/stages.ts'

export const SHUTDOWN_ROUTES = {
  /** Powers off all machines. The lines end when this one has been told to; a client that leaves stops nothing. */
  shutdown: post('/v1/shutdown', 'power', {
    request: issuerSchema.extend({ timeoutMs: timeoutSchema }),
    lines: shutdownProgressSchema,
    needsServer: true,
  }),
} satisfies RouteTable
