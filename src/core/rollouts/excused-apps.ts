import * as z from 'zod'
import { countSchema } from '../base/record.ts'

/** The apps that one rollout does not wait for, because they lacked replicas when it began or was resumed. */
export const excusedAppsSchema = z.object({
  kind: z.string().max(32),
  number: countSchema,
  apps: z.array(z.string().max(640)).max(256).readonly(),
})
