/** Defines response schemas that several routes share, or that are too long to inline in routes.ts. */
import * as z from 'zod'
import { kubernetesSettingsSchema } from '../../core/kubernetes/settings.ts'
import { clusterSettingsSchema } from '../../core/plan/cluster-settings.ts'

export const apiDocumentSchema = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.object({ apiVersion: z.literal('muster/v1'), ...shape })

export const settingsSchema = apiDocumentSchema({
  /** The version of the plan from which the settings were read. */
  index: z.number(),
  settings: clusterSettingsSchema,
  /** The previous k3s or k0s settings, to which a rollback would return. */
  before: kubernetesSettingsSchema.nullable().optional(),
})
