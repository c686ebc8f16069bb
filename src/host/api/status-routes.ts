/** Declares the API routes that `muster status` uses. */
import { healthSchema } from '../../core/status/health.ts'
import { statusSchema } from '../../core/status/status.ts'
import { get } from './route.ts'

export const STATUS_ROUTES = {
  status: get('/v1/status', 'see', { answer: statusSchema }),
  health: get('/v1/health', 'read', { answer: healthSchema }),
} as const
