/** Defines how the plan stores a settings rollout. revisions.ts derives which node runs which revision. */
import * as z from 'zod'
import { countSchema, nodeIdSchema } from '../base/record.ts'
import { kubernetesSettingsSchema } from '../kubernetes/settings.ts'

const nodesSchema = z.array(nodeIdSchema).max(4_096)
const revisionSchema = z.strictObject({ revision: countSchema, settings: kubernetesSettingsSchema })
export type Revision = z.infer<typeof revisionSchema>

/** How many interrupted settings rollouts the plan can track. Each may leave nodes on a different settings revision. */
export const INTERRUPTED_ROLLOUTS_MAX = 4

export const settingsRolloutSchema = z.strictObject({
  kind: z.literal('distribution'),
  /** The settings revision that is being rolled out. */
  number: countSchema.min(1),
  state: z.enum(['running', 'paused', 'halted', 'done']),
  reason: z.string().max(512).nullable(),
  /** Whether the rollout also rotates the secrets. */
  rotates: z.boolean(),
  /** Restart servers even if too few remain to keep the cluster available (rule 6 of docs/protocol.md). */
  acceptDowntime: z.boolean(),
  maxUnavailable: z.number().int().min(1).max(64),
  /** The previous settings, which nodes run until a rollout reaches them. Null once the rollout is done. */
  before: revisionSchema.nullable(),
  /**
   * The settings of interrupted rollouts, newest first, each with the nodes that may still be running those settings.
   * A layer that is older than `before` lists the agents that missed a deferred rollout.
   */
  left: z.array(revisionSchema.extend({ nodes: nodesSchema })).max(INTERRUPTED_ROLLOUTS_MAX + 1),
  /** The machines that have completed their rollout step. */
  moved: nodesSchema,
  /** The agents whose rollout step is in progress. */
  under: nodesSchema,
  /** The datastore snapshot that the first server takes before its update. Null if no snapshot is needed. */
  snapshot: z.strictObject({ name: z.string().min(1).max(64), taken: z.boolean() }).nullable(),
  /** Set once the rollout has had only unreachable agents left (deferral.ts). */
  isDeferred: z.literal(true).optional(),
})
export type SettingsRollout = z.infer<typeof settingsRolloutSchema>
