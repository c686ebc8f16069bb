/** Declares the API routes for local volumes. */

import * as z from 'zod'
import type { Inferred } from '../../core/base/inferred.ts'
import type { RouteTable } from '../../host/api/route.ts'
import { boundedText, COMMAND_TIMEOUT_MS, get, post, queryFlag } from '../../host/api/route.ts'
import { buildOutcomeSchema } from '../../host/base/outcome.ts'
import { claimStateSchema } from './core/claims.ts'
import { volumeCopySchema } from './core/copies.ts'
import { journalsSchema } from './core/journals.ts'
import {
  backupsSchema,
  listingSchema,
  namedReasonSchema,
  plannedSchema,
  requestSchema,
} from './core/listing.ts'
import { claimSchema } from './core/record.ts'
import { PROVISION_TIMEOUT_MS, reservationRequestSchema, reservationStateSchema } from './core/reservation.ts'
import { locatedSnapshotSchema } from './core/snapshots.ts'

const fileRequestSchema = requestSchema
  .pick({ claim: true, at: true, live: true, from: true })
  .extend({ path: boundedText(4_096) })
export type FileRequest = Inferred<typeof fileRequestSchema>
const fileLineSchema = z.union([
  z.object({ data: z.string() }),
  z.object({
    backup: locatedSnapshotSchema.nullable(),
    warnings: z.array(z.string()),
    tarDepth: z.int().nullable(),
    /** The suffixes of the journals that lie beside a file. Absent if that is unknown. */
    journals: journalsSchema.optional(),
  }),
])
export type FileLine = Inferred<typeof fileLineSchema>

export const copyRequestSchema = z.object({ machine: boundedText(253), path: boundedText(2_048) })
/** The machines and backup locations that could not be listed, each with the reason. */
const unreachableSchema = z.array(namedReasonSchema)

export const VOLUME_ROUTES = {
  /** Lists the local volumes with their newest backups. `brief` skips the search for hostPath volumes in pods. */
  localVolumes: get('/v1/volumes/local', 'read', {
    request: z.object({ brief: queryFlag }),
    answer: buildOutcomeSchema(listingSchema),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  volumeBackups: get('/v1/volumes/backups', 'datastore', {
    request: z.object({ claim: claimSchema }),
    answer: buildOutcomeSchema(backupsSchema),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Starts a backup, restore or move. `localVolumes` reports its progress. */
  orderVolume: post('/v1/volumes/orders', 'datastore', {
    request: requestSchema,
    answer: buildOutcomeSchema(plannedSchema),
    needsServer: true,
  }),
  /**
   * Downloads a file or folder from a volume backup, as a header line followed by base64 chunks. A folder is sent as a
   * tar archive, and the header's `tarDepth` says how many leading path components to strip. With `from`, the source is
   * a set-aside or unclaimed directory, and the header's `backup` is null. A client must also download the files that
   * the header's `journals` names, because a database is incomplete without them.
   */
  volumeFile: post('/v1/volumes/file', 'datastore', {
    request: fileRequestSchema,
    lines: fileLineSchema,
    needsServer: true,
  }),
  /** Lists the deleted claims that still have backups. */
  deletedClaims: get('/v1/volumes/deleted', 'datastore', {
    answer: buildOutcomeSchema(z.object({ claims: z.array(claimSchema), silent: unreachableSchema })),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /**
   * Lists the old volume directories that restores and moves have renamed instead of deleting them, and the directories
   * that no claim uses. `brief` omits their sizes.
   */
  setAsideCopies: get('/v1/volumes/set-aside', 'datastore', {
    request: z.object({ brief: queryFlag }),
    answer: buildOutcomeSchema(
      z.object({
        copies: z.array(volumeCopySchema),
        unclaimed: z.array(volumeCopySchema).optional(),
        silent: unreachableSchema,
      }),
    ),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  discardCopy: post('/v1/volumes/discard', 'datastore', {
    request: copyRequestSchema.strict(),
    answer: buildOutcomeSchema(z.object({})),
    timeoutMs: 5 * COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Lets this machine run a claim's pods without a lease. It needs neither a quorum nor Kubernetes. */
  runVolume: post('/v1/volumes/run', 'datastore', {
    request: z.strictObject({ claim: claimSchema }),
    answer: buildOutcomeSchema(z.object({})),
  }),
} satisfies RouteTable

export const CLAIM_ROUTES = {
  /** Lists the claims that need a backup before they are deleted. */
  claims: get('/v1/volumes/claims', 'read', {
    answer: buildOutcomeSchema(z.object({ claims: z.array(claimStateSchema) })),
    timeoutMs: COMMAND_TIMEOUT_MS,
  }),
  /** Reserves a new volume for a claim that does not exist, so that a restore can fill it before the claim is created. */
  reserveVolume: post('/v1/volumes/reservations', 'datastore', {
    request: reservationRequestSchema,
    answer: buildOutcomeSchema(z.object({ state: reservationStateSchema })),
    timeoutMs: PROVISION_TIMEOUT_MS + COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Sets whether these claims, once deleted, stay until their volumes are backed up. `false` lasts for ten minutes. */
  holdClaims: post('/v1/volumes/claims', 'datastore', {
    request: z.strictObject({ claims: z.array(claimSchema).max(4_096), isHeld: z.boolean() }),
    answer: buildOutcomeSchema(z.object({})),
    needsServer: true,
  }),
} satisfies RouteTable
