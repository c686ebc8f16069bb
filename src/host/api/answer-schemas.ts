import * as z from 'zod'
import { digestSchema, nodeIdSchema } from '../../core/base/record.ts'
import type { RecoverySurvey } from '../../core/eras/survey.ts'
import { kubernetesSettingsSchema, manifestListSchema } from '../../core/kubernetes/settings.ts'
import type { CommandAnswer } from '../../core/plan/commands.ts'
import { clusterSettingsSchema } from '../../core/plan/genesis.ts'
import { osReleaseSchema } from '../../core/plan/os.ts'
import type { ClusterHealth } from '../../core/status/health.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { LogEvent } from '../base/log/log.ts'
import type { PeerTraffic } from '../net/mesh/wg.ts'
import type { BundleAnswer, BundleFileAnswer } from '../os/bundles/loaded-bundles.ts'
import { manifestSchema } from '../os/bundles/manifest.ts'
import type { CurrentNetworkToken, ImageAnswer, Kubeconfig, PlanSettings, TakenFile } from './view.ts'

const stageSchema = z.enum([
  'discovering',
  'founding',
  'joining',
  'meshing',
  'distributing',
  'ready',
  'blocked',
  'leaving',
])
const roleSchema = z.enum(['server', 'agent', 'pending'])
const severitySchema = z.enum(['info', 'warning', 'error'])
const listOf = <T extends z.ZodType>(item: T) => z.array(item).readonly()

const actSchema = z.object({
  kind: z.string(),
  node: z.string(),
  attempt: z.number(),
  ageMs: z.number(),
  by: z.object({ who: z.string(), why: z.string().nullable() }).nullable(),
})

const rolloutSchema = z.object({
  kind: z.enum(['distribution', 'os']),
  number: z.number(),
  state: z.enum(['running', 'paused', 'halted', 'aborted', 'done']),
  reason: z.string().nullable(),
  target: z.string().nullable(),
  command: z.string().optional(),
  isBack: z.boolean(),
  nodes: listOf(
    z.object({
      name: z.string(),
      role: z.enum(['server', 'agent']),
      state: z.enum(['waiting', 'changing', 'done', 'failed', 'skipped']),
      detail: z.string().nullable(),
    }),
  ),
})

export const statusSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  self: z.object({
    id: z.string(),
    name: z.string(),
    stage: stageSchema,
    address: z.string().nullable(),
    role: roleSchema,
  }),
  cluster: z.object({
    id: z.string().nullable(),
    network: z.string(),
    state: z.enum(['discovering', 'founding', 'formed', 'degraded', 'conflict']),
    expect: z.number(),
    era: z.string().nullable(),
    term: z.number(),
    leader: z.string().nullable(),
    planIndex: z.number().nullable(),
    address: z.object({ address: z.string(), holder: z.string().nullable() }).optional(),
  }),
  nodes: listOf(
    z.object({
      id: z.string(),
      name: z.string(),
      address: z.string().nullable(),
      role: roleSchema,
      stage: stageSchema.nullable(),
      alive: z.boolean(),
      lastSeenMs: z.number().nullable(),
      path: z.enum(['direct', 'relayed', 'none', 'self']),
      rttMs: z.number().optional(),
      relay: z
        .object({
          via: z.string().nullable(),
          udp: z.boolean().optional(),
          rttMs: z.number().nullable(),
          // Later releases may add some.
          obstacle: z
            .enum(['blocked', 'ip-version', 'routers', 'rendezvous', 'one-way', 'symmetric-nat'])
            .nullable()
            .catch(null),
        })
        .optional(),
      version: z.string().optional(),
      os: z.object({
        slot: z.string().nullable(),
        version: z.string().nullable(),
        digest: z.string().nullable(),
      }),
    }),
  ),
  distribution: z.object({
    kind: z.string(),
    version: z.string().nullable(),
    healthy: z.boolean(),
    members: listOf(z.object({ name: z.string(), voter: z.boolean(), healthy: z.boolean() })),
  }),
  act: actSchema.nullable(),
  turns: listOf(actSchema),
  rollout: rolloutSchema.nullable(),
  beside: rolloutSchema.nullable(),
  restore: z.object({ waitsFor: listOf(z.string()) }).optional(),
  waitingFor: listOf(z.string()),
  problems: listOf(
    z.object({
      code: z.string(),
      severity: severitySchema,
      since: z.string(),
      message: z.string(),
      hint: z.string(),
    }),
  ),
})

export const historySchema = z.object({
  apiVersion: z.literal('muster/v1'),
  history: listOf(
    z.object({
      index: z.number(),
      term: z.number(),
      at: z.string().nullable(),
      cause: z.string(),
      node: z.string().nullable(),
      text: z.string(),
      by: z.object({ who: z.string(), where: z.string(), why: z.string().nullable() }).nullable(),
    }),
  ),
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

export const healthSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  machines: listOf(
    z.object({
      id: z.string(),
      load: z.number(),
      memory: z.number(),
      disks: listOf(z.object({ path: z.string(), used: z.number() })),
    }),
  ),
  apps: listOf(
    z.object({
      kind: z.enum(['Deployment', 'StatefulSet', 'DaemonSet']),
      namespace: z.string(),
      name: z.string(),
      ready: z.number(),
      wanted: z.number(),
      why: z.string().nullable(),
    }),
  ).nullable(),
  backup: z.object({ at: z.string().nullable() }).nullable(),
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

export const commandAnswerSchema = z.object({
  ok: z.boolean(),
  message: z.string(),
  hint: z.string().nullable(),
  later: z.boolean(),
})

const positionSchema = z.object({ term: z.number(), index: z.number() })

export const surveySchema = z.object({
  era: digestSchema.nullable(),
  nodes: listOf(
    z.object({
      id: z.string(),
      name: z.string(),
      role: z.enum(['server', 'agent']),
      answers: z.boolean(),
      plan: positionSchema.nullable(),
      blocked: z.string().nullable(),
      datastore: z
        .object({ epoch: z.number(), healthy: z.boolean(), logIndex: z.number().nullable() })
        .nullable(),
    }),
  ),
  proposal: z
    .object({
      id: digestSchema,
      kind: z.enum(['new', 'confirm', 'follow']),
      survivors: listOf(z.string()),
      dropped: listOf(z.string()),
      source: z.string().nullable(),
      plan: positionSchema,
      waitsFor: listOf(z.string()),
      consequences: listOf(z.string()),
    })
    .nullable(),
  refused: z.object({ message: z.string(), hint: z.string() }).nullable(),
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
true satisfies Same<z.infer<typeof statusSchema>, StatusDocument>
true satisfies Same<z.infer<typeof historySchema>['history'][number], HistoryEntry>
true satisfies Same<z.infer<typeof healthSchema>, ClusterHealth>
true satisfies Same<z.infer<typeof trafficSchema>['traffic'][number], PeerTraffic>
true satisfies Same<z.infer<typeof eventSchema>, LogEvent>
true satisfies Same<z.infer<typeof kubeconfigSchema>, Kubeconfig>
true satisfies Same<z.infer<typeof imageAnswerSchema>, ImageAnswer>
true satisfies Same<z.infer<typeof bundleAnswerSchema>, BundleAnswer>
true satisfies Same<z.infer<typeof fileAnswerSchema>, BundleFileAnswer>
true satisfies Same<z.infer<typeof takenFileSchema>, TakenFile>
true satisfies Same<z.infer<typeof networkTokenSchema>, CurrentNetworkToken>
true satisfies Same<z.infer<typeof commandAnswerSchema>, CommandAnswer>
true satisfies Same<z.infer<typeof surveySchema>, RecoverySurvey>
true satisfies Same<Omit<z.infer<typeof settingsSchema>, 'apiVersion'>, PlanSettings>
