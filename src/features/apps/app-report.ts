/** What is known about an app, which is one manifest of the plan. Readers get it, so it holds no text of one. */
import * as z from 'zod'

export const REASON_MAX = 600

const word = z.string().max(253)
export const appObjectSchema = z.object({
  /** Empty for the core group. */
  group: word,
  kind: word,
  /** Null if the manifest names none. */
  namespace: word.nullable(),
  name: word,
})
export type AppObject = z.infer<typeof appObjectSchema>

export const straySchema = z.object({
  object: appObjectSchema,
  /** `taken`: another app has applied it since, and so only that one would delete it. */
  fate: z.enum(['deleted', 'taken']),
})
export type Stray = z.infer<typeof straySchema>

/** In place of the name of the app whose objects are checked. */
export const ALL_APPS = '*'

export const appStateSchema = z.object({
  name: word,
  sha256: z.string().max(64),
  state: z.enum(['applied', 'pending', 'refused']),
  /** Why it is refused, or what it waits for. */
  reason: z.string().max(REASON_MAX).nullable(),
})
export type AppState = z.infer<typeof appStateSchema>

export const appReportSchema = appStateSchema.extend({
  /** Null unless they were asked for and a server can read the text. */
  objects: z.array(appObjectSchema).readonly().nullable(),
  /** Those of its objects that are no longer its own. Absent unless the app is applied, and a server has checked. */
  strays: z.array(straySchema).readonly().optional(),
})
export type AppReport = z.infer<typeof appReportSchema>

export const appsSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  apps: z.array(appReportSchema).readonly(),
})

export const leftoversSchema = z.object({ hasLeftovers: z.boolean() })

export const groupOf = (apiVersion: string): string =>
  apiVersion.slice(0, Math.max(0, apiVersion.indexOf('/')))

export const objectText = ({ kind, namespace, name }: Omit<AppObject, 'group'>): string =>
  `${kind} ${namespace === null ? '' : `${namespace}/`}${name}`
