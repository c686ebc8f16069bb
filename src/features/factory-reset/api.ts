/** Declares the API routes for factory resets. */

import * as z from 'zod'
import { resetIdSchema } from '../../core/plan/plan.ts'
import { boundedText, post, type RouteTable } from '../../host/api/route.ts'
import { buildOutcomeSchema } from '../../host/base/outcome.ts'

export const FACTORY_RESET_ROUTES = {
  /**
   * Prepares a factory reset. The machine erases itself once it is removed from the cluster by a command that carries
   * the same random ID (`mark`). If `mark` is null, the request is a dry run. `way` names the reset method.
   */
  prepareReset: post('/v1/factory-reset', 'others', {
    request: z.strictObject({ node: boundedText(128), mark: resetIdSchema.nullable() }),
    answer: buildOutcomeSchema(z.object({ way: z.enum(['muster', 'kairos']) })),
    needsServer: true,
  }),
} satisfies RouteTable
