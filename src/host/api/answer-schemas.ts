/** Answers that several routes share, or that are too long for their row in routes.ts. */
import * as z from 'zod'
import type { Inferred } from '../../core/base/inferred.ts'
import { kubernetesSettingsSchema, manifestListSchema } from '../../core/kubernetes/settings.ts'
import { clusterSettingsSchema } from '../../core/plan/genesis.ts'
import { outcomeOf } from '../base/outcome.ts'

export const documentOf = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.object({ apiVersion: z.literal('muster/v1'), ...shape })

export const settingsSchema = documentOf({
  index: z.number(),
  settings: clusterSettingsSchema,
  before: kubernetesSettingsSchema.nullable().optional(),
})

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

export const errorSchema = z.object({
  error: z.object({ code: z.string(), message: z.string(), hint: z.string() }),
})
export type ErrorDocument = z.infer<typeof errorSchema>
