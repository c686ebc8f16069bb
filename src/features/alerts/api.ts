/** Declares the API routes for cluster events. */

import * as z from 'zod'
import { EVENT_FORMATS, SIGNING_KEY_LENGTH_MIN, webhookError } from '../../config/local/event-keys.ts'
import { commandAnswerSchema } from '../../core/plan/commands.ts'
import { clusterEventSchema } from '../../core/status/cluster-events.ts'
import { followQuerySchema } from '../../host/api/request-schemas.ts'
import { get, post, type RouteTable } from '../../host/api/route.ts'

const urlSchema = z.string().superRefine((url, context) => {
  const message = webhookError(url)
  if (message !== null) context.addIssue({ code: 'custom', message })
})

export const heartbeatSchema = z.object({ url: urlSchema })
export type HeartbeatSetting = z.infer<typeof heartbeatSchema>

/** The cluster's webhook. Without a key, events are sent unsigned. */
export const webhookSchema = z.object({
  url: urlSchema,
  key: z.string().min(SIGNING_KEY_LENGTH_MIN).nullable(),
  format: z.enum(EVENT_FORMATS),
})
export type WebhookSetting = z.infer<typeof webhookSchema>

export const EVENT_ROUTES = {
  clusterEvents: get('/v1/notices', 'read', { request: followQuerySchema, lines: clusterEventSchema }),
  /** Sends a test event to this machine's webhook. */
  testEvent: post('/v1/notices/test', 'machine', { answer: commandAnswerSchema }),
} satisfies RouteTable
