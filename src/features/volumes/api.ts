/** Declares the API routes for local volumes. */

import * as z from 'zod'
import type { RouteTable } from '../../host/api/route.ts'
import { COMMAND_MS, get, post, queryFlag } from '../../host/api/route.ts'
import { outcomeOf } from '../../host/base/outcome.ts'
import { backupsSchema, listingSchema, plannedSchema, requestSchema } from './core/listing.ts'
import { claimSchema } from './core/record.ts'

export const VOLUME_ROUTES = {
  /** Lists the volumes with their newest backups. `brief` leaves out the pods' hostPaths. */
  localVolumes: get('/v1/volumes/local', 'read', {
    request: z.object({ brief: queryFlag }),
    answer: outcomeOf(listingSchema),
    timeoutMs: COMMAND_MS,
    needsServer: true,
  }),
  volumeBackups: get('/v1/volumes/backups', 'datastore', {
    request: z.object({ claim: claimSchema }),
    answer: outcomeOf(backupsSchema),
    timeoutMs: COMMAND_MS,
    needsServer: true,
  }),
  /** Starts a backup, restore or move. `localVolumes` reports its progress. */
  orderVolume: post('/v1/volumes/orders', 'datastore', {
    request: requestSchema,
    answer: outcomeOf(plannedSchema),
    needsServer: true,
  }),
} satisfies RouteTable
