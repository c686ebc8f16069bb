/** New settings in the plan. revisions.ts says which node has which meanwhile. */
import * as z from 'zod'
import { countSchema, nodeIdSchema } from '../base/record.ts'
import { kubernetesSettingsSchema } from '../kubernetes/settings.ts'

const nodesSchema = z.array(nodeIdSchema).max(4_096)
const revisionSchema = z.strictObject({ revision: countSchema, settings: kubernetesSettingsSchema })
export type Revision = z.infer<typeof revisionSchema>

/** Earlier rollouts without an end: some nodes may still run their settings. */
export const LEFT_MAX = 4

export const settingsRolloutSchema = z.strictObject({
  kind: z.literal('distribution'),
  /** Revision that every node gets. */
  number: countSchema.min(1),
  state: z.enum(['running', 'paused', 'halted', 'done']),
  reason: z.string().max(512).nullable(),
  /** New secrets, too. */
  rotates: z.boolean(),
  /** Rule 6. */
  acceptDowntime: z.boolean(),
  maxUnavailable: z.number().int().min(1).max(64),
  /** For all nodes not listed below; null once the rollout is done. */
  before: revisionSchema.nullable(),
  /** Nodes with settings of an unfinished rollout, or of this one in a turn that a person ended. */
  left: z.array(revisionSchema.extend({ nodes: nodesSchema })).max(LEFT_MAX + 1),
  moved: nodesSchema,
  under: nodesSchema,
  /** By the first server before it changes; null if there is none to take. */
  snapshot: z.strictObject({ name: z.string().min(1).max(64), taken: z.boolean() }).nullable(),
})
export type SettingsRollout = z.infer<typeof settingsRolloutSchema>
