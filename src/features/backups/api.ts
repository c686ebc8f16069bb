/** Declares the API routes for datastore backups. */
import * as z from 'zod'
import type { Inferred } from '../../core/base/inferred.ts'
import { manifestListSchema } from '../../core/kubernetes/settings.ts'
import { documentOf } from '../../host/api/answer-schemas.ts'
import type { RouteTable } from '../../host/api/route.ts'
import { boundedText, COMMAND_MS, get, post } from '../../host/api/route.ts'
import { outcomeOf } from '../../host/base/outcome.ts'

const BACKUP_MS = 3_600_000

const backupSchema = z.object({
  id: z.string(),
  name: z.string(),
  at: z.string(),
  /** Encrypted. */
  bytes: z.number(),
  kind: z.string(),
  version: z.string().nullable(),
  cluster: z.string(),
  network: z.string(),
  node: z.string(),
  /** Null without etcd's tool. */
  revision: z.number().nullable(),
  keys: z.number().nullable(),
  scheduled: z.boolean(),
  places: z.array(z.object({ name: z.string(), verifiedAt: z.string().nullable() })),
})
export type BackupDocument = Inferred<typeof backupSchema>

export const backupListSchema = documentOf({
  /** The newest comes first. */
  backups: z.array(backupSchema),
  /** The places that do not answer. */
  silent: z.array(z.object({ name: z.string(), why: z.string() })),
})

/** See features/backups/takeover.ts. */
const takeoverSchema = z.object({
  manifests: manifestListSchema,
  isKnown: z.boolean(),
  present: manifestListSchema,
  remarks: z.array(z.string()),
})
export type TakeoverDocument = Inferred<typeof takeoverSchema>

export const backupAnswerSchema = outcomeOf(
  z.object({
    backup: backupSchema,
    /** The places that did not get it. Earlier releases name none. */
    missing: z.array(z.object({ name: z.string(), why: z.string(), hint: z.string() })).default([]),
    /** For an opened backup of Kubernetes. */
    takeover: takeoverSchema.optional(),
  }),
)

export const BACKUP_ROUTES = {
  backups: get('/v1/backups', 'datastore', {
    answer: backupListSchema,
    timeoutMs: COMMAND_MS,
    needsServer: true,
  }),
  /** Without a name, the backup is named after the time. */
  saveBackup: post('/v1/backups', 'datastore', {
    request: z.strictObject({ name: boundedText(4_096).nullable().default(null) }),
    answer: backupAnswerSchema,
    timeoutMs: BACKUP_MS,
    needsServer: true,
  }),
  /** Unpacks a backup for the command `restore`. `token` has encrypted it, by default the network's. */
  openBackup: post('/v1/backups/open', 'datastore', {
    request: z.strictObject({
      from: boundedText(4_096),
      token: z.string().max(1_024).nullable().default(null),
    }),
    answer: backupAnswerSchema,
    timeoutMs: BACKUP_MS,
    needsServer: true,
    isFirstStep: true,
  }),
} satisfies RouteTable
