import * as z from 'zod'
import { nodeIdSchema } from '../../core/base/record.ts'
import { kubernetesSettingsSchema, manifestListSchema } from '../../core/kubernetes/settings.ts'
import { clusterSettingsSchema } from '../../core/plan/genesis.ts'
import { osReleaseSchema } from '../../core/plan/os.ts'
import { historyEntrySchema } from '../../core/status/status.ts'
import type { LogEvent } from '../base/log/log.ts'
import type { PeerTraffic } from '../net/mesh/wg.ts'
import type { BundleAnswer, BundleFileAnswer } from '../os/bundles/loaded-bundles.ts'
import { manifestSchema } from '../os/bundles/manifest.ts'
import type { CurrentNetworkToken, ImageAnswer, Kubeconfig, PlanSettings, TakenFile } from './view.ts'

const listOf = <T extends z.ZodType>(item: T) => z.array(item).readonly()

export const historySchema = z.object({
  apiVersion: z.literal('muster/v1'),
  history: listOf(historyEntrySchema),
})

export const trafficSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  traffic: listOf(
    z.object({
      id: nodeIdSchema,
      handshakeS: z.number().nullable(),
      receivedBytes: z.number(),
      sentBytes: z.number(),
    }),
  ),
})

export const eventSchema = z.object({
  at: z.string(),
  level: z.enum(['debug', 'info', 'warn', 'error']),
  event: z.string(),
  fields: z.record(z.string(), z.union([z.string(), z.number(), z.boolean(), z.null()])),
})

export const settingsSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  index: z.number(),
  settings: clusterSettingsSchema,
  before: kubernetesSettingsSchema.nullable().optional(),
})

export const networkTokenSchema = z.object({ generation: z.number(), token: z.string().nullable() })

export const kubeconfigSchema = z.discriminatedUnion('ok', [
  z.object({ ok: z.literal(true), kubeconfig: z.string() }),
  z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
])

export const imageAnswerSchema = z.discriminatedUnion('ok', [
  osReleaseSchema.extend({ ok: z.literal(true) }),
  z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
])

export const bundleAnswerSchema = z.discriminatedUnion('ok', [
  z.object({ ok: z.literal(true), bundle: manifestSchema }),
  z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
])

export const takenFileSchema = z.discriminatedUnion('ok', [
  z.object({ ok: z.literal(true), sha256: z.string() }),
  z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
])

export const fileAnswerSchema = z.discriminatedUnion('ok', [
  z.object({ ok: z.literal(true), path: z.string() }),
  z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
])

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
  places: z.array(z.object({ name: z.string(), verifiedAt: z.string().nullable() })).readonly(),
})
export type BackupDocument = Readonly<z.infer<typeof backupSchema>>

export const backupListSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  backups: z.array(backupSchema).readonly(),
  silent: z.array(z.object({ name: z.string(), why: z.string() })).readonly(),
})
export type BackupList = Readonly<z.infer<typeof backupListSchema>>

/** See backups/takeover.ts. */
const takeoverSchema = z.object({
  manifests: manifestListSchema.readonly(),
  isKnown: z.boolean(),
  present: manifestListSchema.readonly(),
  remarks: z.array(z.string()).readonly(),
})
export type TakeoverDocument = z.infer<typeof takeoverSchema>

export const backupAnswerSchema = z.discriminatedUnion('ok', [
  z.object({
    ok: z.literal(true),
    backup: backupSchema,
    // Earlier releases have none.
    missing: z.array(z.object({ name: z.string(), why: z.string(), hint: z.string() })).default([]),
    /** For an opened backup of Kubernetes. Releases before 15 have none. */
    takeover: takeoverSchema.optional(),
  }),
  z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
])
export type BackupAnswer = z.infer<typeof backupAnswerSchema>

export const errorSchema = z.object({
  error: z.object({ code: z.string(), message: z.string(), hint: z.string() }),
})
export type ErrorDocument = z.infer<typeof errorSchema>

type Same<A, B> = [A] extends [B] ? ([B] extends [A] ? true : never) : never
true satisfies Same<z.infer<typeof trafficSchema>['traffic'][number], PeerTraffic>
true satisfies Same<z.infer<typeof eventSchema>, LogEvent>
true satisfies Same<z.infer<typeof kubeconfigSchema>, Kubeconfig>
true satisfies Same<z.infer<typeof imageAnswerSchema>, ImageAnswer>
true satisfies Same<z.infer<typeof bundleAnswerSchema>, BundleAnswer>
true satisfies Same<z.infer<typeof fileAnswerSchema>, BundleFileAnswer>
true satisfies Same<z.infer<typeof takenFileSchema>, TakenFile>
true satisfies Same<z.infer<typeof networkTokenSchema>, CurrentNetworkToken>
true satisfies Same<Omit<z.infer<typeof settingsSchema>, 'apiVersion'>, PlanSettings>
