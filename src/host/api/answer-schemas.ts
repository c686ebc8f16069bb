/** Defines response schemas that several routes share, or that are too long to inline in routes.ts. */
import * as z from 'zod'
import { kubernetesSettingsSchema } from '../../core/kubernetes/settings.ts'
import { clusterSettingsSchema } from '../../core/plan/cluster-settings.ts'

export const apiDocumentSchema = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.object({ apiVersion: z.literal('muster/v1'), ...shape })

export const settingsSchema = apiDocumentSchema({
  index: z.number(),
  settings: clusterSettingsSchema,
  before: kubernetesSettingsSchema.nullable().optional(),
})
