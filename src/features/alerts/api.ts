/** Declares the API routes for cluster events. */

import * as z from 'zod'
import { commandAnswerSchema } from '../../core/plan/commands.ts'
import { clusterEventSchema } from '../../core/status/cluster-events.ts'
import { followQuerySchema } from '../../host/api/request-schemas.ts'
import { get, post, type RouteTable } from '../../host/api/route.ts'

const clusterEventsQuerySchema = followQuerySchema.extend({
  /**
   * Requests `app.down` and `app.up` as event types. Without this flag, muster 0.2.0 reports them as generic problem
   * events. @until 15
   */
  apps: z.literal('1').optional(),
})

export const EVENT_ROUTES = {
  clusterEvents: get('/v1/notices', 'read', { request: clusterEventsQuerySchema, lines: clusterEventSchema }),
  /** Sends a test event to this machine's webhook. */
  testEvent: post('/v1/notices/test', 'machine', { answer: commandAnswerSchema }),
} satisfies RouteTable
