/** Declares the API routes for datastore backups. */

import * as z from 'zod'
import { bucketUrlError } from '../../config/local/backup-keys.ts'
import type { Inferred } from '../../core/base/inferred.ts'
import { manifestListSchema } from '../../core/kubernetes/settings.ts'
import { apiDocumentSchema } from '../../host/api/answer-schemas.ts'
import type { RouteTable } from '../../host/api/route.ts'
import { boundedText, COMMAND_TIMEOUT_MS, get, post } from '../../host/api/route.ts'
import { buildOutcomeSchema } from '../../host/base/outcome.ts'

const BACKUP_TIMEOUT_MS = 3_600_000

/** Credentials and regions go into HTTP headers, so they must be printable ASCII without spaces. */
const headerValueSchema = z
  .string()
  .regex(/^[!-~]+$/, 'is empty, or has a space or a character that is not ASCII')

/** The cluster's bucket. */
export const bucketSchema = z.object({
  url: boundedText(1_024).superRefine((url, context) => {
    const message = bucketUrlError(url)
    if (message !== null) context.addIssue({ code: 'custom', message })
  }),
  region: z.string().regex(/^[\w-]{1,64}$/, 'must be a name such as eu-central-1'),
  keys: z.object({
    id: headerValueSchema,
    secret: headerValueSchema,
    sessionToken: headerValueSchema.nullable(),
  }),
})
export type Bucket = z.infer<typeof bucketSchema>

export const backupSchema = z.object({
  id: z.string(),
  name: z.string(),
  at: z.string(),
  /** The size of the encrypted file. */
  bytes: z.number(),
  kind: z.string(),
  version: z.string().nullable(),
  cluster: z.string(),
  network: z.string(),
  node: z.string(),
  /** The etcd revision of the snapshot. Null if etcdutl was not available. */
  revision: z.number().nullable(),
  /** The number of etcd keys in the snapshot, or null like `revision`. */
  keys: z.number().nullable(),
  scheduled: z.boolean(),
  /** The locations that have a copy of the backup. */
  places: z.array(z.object({ name: z.string(), verifiedAt: z.string().nullable() })),
})
export type BackupDocument = Inferred<typeof backupSchema>

export const backupListSchema = apiDocumentSchema({
  /** The backups, newest first. */
  backups: z.array(backupSchema),
  /** The servers and external destinations whose backups could not be listed, each with the reason. */
  silent: z.array(
    z.object({
      name: z.string(),
      why: z.string(),
      /** Set if this machine may not ask, because it is an agent. */
      isForbidden: z.boolean().optional(),
    }),
  ),
  /** The backup files whose header cannot be read. */
  unreadable: z.array(z.object({ name: z.string(), place: z.string() })),
})

/** The API schema for how a datastore restore changes the cluster's manifests. `Takeover` documents the fields. */
export const takeoverSchema = z.object({
  manifests: manifestListSchema,
  isKnown: z.boolean(),
  present: manifestListSchema,
  /** Warnings about differences between the backup's settings and the cluster's. */
  remarks: z.array(z.string()),
})
export type TakeoverDocument = Inferred<typeof takeoverSchema>

export const backupAnswerSchema = buildOutcomeSchema(
  z.object({
    backup: backupSchema,
    /** The servers and destinations that did not get a copy. */
    missing: z.array(z.object({ name: z.string(), why: z.string(), hint: z.string() })).default([]),
    /** The manifests that the restore would apply. Present only if a Kubernetes backup was unpacked for a restore. */
    takeover: takeoverSchema.optional(),
  }),
)

export const BACKUP_ROUTES = {
  backups: get('/v1/backups', 'datastore', {
    answer: backupListSchema,
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Saves a backup. The default name consists of the network's name and the time. */
  saveBackup: post('/v1/backups', 'datastore', {
    request: z.strictObject({ name: boundedText(4_096).nullable().default(null) }),
    answer: backupAnswerSchema,
    timeoutMs: BACKUP_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Decrypts and unpacks a backup for the `restore` command. `token` defaults to the network token. */
  openBackup: post('/v1/backups/open', 'datastore', {
    request: z.strictObject({
      from: boundedText(4_096),
      token: z.string().max(1_024).nullable().default(null),
    }),
    answer: backupAnswerSchema,
    timeoutMs: BACKUP_TIMEOUT_MS,
    needsServer: true,
    isFirstStep: true,
  }),
} satisfies RouteTable
