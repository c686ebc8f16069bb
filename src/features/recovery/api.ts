/** Declares the API routes for disaster recovery. */

import * as z from 'zod'
import type { Inferred } from '../../core/base/inferred.ts'
import { appArchivesSchema } from '../../core/kubernetes/app-archives.ts'
import { clusterSettingsSchema } from '../../core/plan/cluster-settings.ts'
import { commandSchema } from '../../core/plan/commands.ts'
import {
  boundedText,
  COMMAND_TIMEOUT_MS,
  get,
  IMAGE_TRANSFER_TIMEOUT_MS,
  post,
  type RouteTable,
} from '../../host/api/route.ts'
import { buildOutcomeSchema } from '../../host/base/outcome.ts'
import { backupSchema, takeoverSchema } from '../backups/api.ts'
import { volumePreviewSchema } from '../volumes/core/listing.ts'

/** The items that a recovery cannot restore or still waits for, each with the reason. */
export const missingSchema = z.array(z.object({ what: z.string(), why: z.string() }))

const previewSchema = z.object({
  backup: backupSchema,
  takeover: takeoverSchema.nullable(),
  /** The cluster's settings before disaster recovery. */
  current: clusterSettingsSchema,
  /** The cluster's settings after disaster recovery. */
  wanted: clusterSettingsSchema,
  /** The image archives to add to the plan. This server already has their files. */
  archives: appArchivesSchema,
  /** The commands that restore the webhook and the key labels. */
  commands: z.array(commandSchema),
  /** The backup that each volume is restored from. Absent if that is unknown until the datastore is restored. */
  volumes: z.array(volumePreviewSchema).optional(),
  warnings: z.array(z.string()),
})
export type RecoveryPreview = Omit<z.infer<typeof previewSchema>, 'backup' | 'takeover'> &
  Pick<Inferred<typeof previewSchema>, 'backup' | 'takeover'>

const requestSchema = z.strictObject({
  /** The backup's name, path or S3 URL. Null selects the newest backup of the lost cluster. */
  from: boundedText(4_096).nullable(),
  token: z.string().max(1_024).nullable(),
  keepsSettings: z.boolean(),
})
export type RecoveryRequest = Inferred<typeof requestSchema>

export const RECOVERY_ROUTES = {
  /**
   * Downloads a backup and its container images, and previews what restoring them would change. There is no preview if
   * a restore has already begun and the request names no backup.
   */
  prepareRecovery: post('/v1/backups/recovery', 'datastore', {
    request: requestSchema,
    answer: buildOutcomeSchema(z.object({ preview: previewSchema.nullable(), missing: missingSchema })),
    timeoutMs: IMAGE_TRANSFER_TIMEOUT_MS,
    needsServer: true,
    isFirstStep: true,
    isSecret: true,
  }),
  /**
   * Lists the machines and apps that do not work yet after a restore. `run` identifies one invocation of the CLI, so
   * that its repeated requests reuse the same health check pods.
   */
  recoveryProgress: get('/v1/backups/recovery', 'datastore', {
    request: z.object({ run: boundedText(64) }),
    answer: z.object({ state: z.enum(['running', 'done', 'cancelled']), waiting: missingSchema }),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
} satisfies RouteTable
