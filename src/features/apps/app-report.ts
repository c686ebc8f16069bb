/**
 * Defines the reports on an app, which is one manifest in the plan. Read-only users see the app's report, so it omits
 * the YAML. The report on its Helm release contains secrets, and is only for operators.
 */
import * as z from 'zod'

export const REASON_LENGTH_MAX = 600

const nameSchema = z.string().max(253)
export const appObjectSchema = z.object({
  /** The API group, which is empty for the core group. */
  group: nameSchema,
  kind: nameSchema,
  /** The object's namespace, or null if the manifest specifies none. */
  namespace: nameSchema.nullable(),
  name: nameSchema,
})
export type AppObject = z.infer<typeof appObjectSchema>

/** A kind of object that the Kubernetes API serves. */
export const servedKindSchema = z.object({
  apiVersion: z.string().max(512),
  kind: nameSchema,
  namespaced: z.boolean(),
})
export type ServedKind = z.infer<typeof servedKindSchema>

/** An object that an applied manifest defines, but that the app no longer has in Kubernetes. */
export const straySchema = z.object({
  object: appObjectSchema,
  /** What happened to the Kubernetes object. `taken` means that another app has since applied it, and now owns it. */
  fate: z.enum(['deleted', 'taken']),
})
export type Stray = z.infer<typeof straySchema>

/** Used in place of an app name to check the objects of all apps. */
export const ALL_APPS = '*'

export const appStateSchema = z.object({
  name: nameSchema,
  sha256: z.string().max(64),
  state: z.enum(['applied', 'pending', 'refused']),
  /** Why Kubernetes refused the manifest, or what the manifest is waiting for. */
  reason: z.string().max(REASON_LENGTH_MAX).nullable(),
  /** The app counts as refused only because it has been pending for too long. */
  isStalled: z.boolean().optional(),
  /** Helm has failed. Its error may quote secrets, so `reason` omits it. */
  isHelmFailed: z.boolean().optional(),
  /** What an object of the manifest lacks, if that is why the app is refused. */
  omission: z.enum(['name', 'namespace']).optional().catch(undefined),
})
export type AppState = z.infer<typeof appStateSchema>

export const STALLED_HINT =
  'check the machines with `muster status`, and repair one that is down or not ready; Kubernetes keeps trying'

export const appReportSchema = appStateSchema.extend({
  /** The app's Kubernetes objects. Null if they were not requested, or if no server could parse the manifest. */
  objects: z.array(appObjectSchema).readonly().nullable(),
  /** The objects that were deleted, or taken over by another app. Absent unless a server checked the applied app. */
  strays: z.array(straySchema).readonly().optional(),
})
export type AppReport = z.infer<typeof appReportSchema>

export const appsSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  apps: z.array(appReportSchema).readonly(),
})

export const leftoversSchema = z.object({ hasLeftovers: z.boolean() })

const dnsLabelSchema = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/)
export const releaseRequestSchema = z.strictObject({
  name: dnsLabelSchema,
  /** The namespace in which to look for the Helm release if the app has no HelmChart object. */
  namespace: dnsLabelSchema.optional(),
  /** If true, annotates the release's volumes, claims, Namespaces and CRDs so that no Helm upgrade deletes them. */
  protect: z.boolean().optional(),
})
export type ReleaseRequest = z.infer<typeof releaseRequestSchema>

/** The Helm release of a chart app. Unlike the app's report, it contains secrets. */
export const releaseReportSchema = z.object({
  /** Whether k3s' Helm controller supports the failure policy `retry`, which muster needs to install charts. */
  isSupported: z.boolean(),
  /** True if a HelmChart object with the app's name exists, but was not created by this app. */
  isNameTaken: z.boolean(),
  /** Whether a HelmChartConfig replaces the failure policy. */
  isPolicyOverridden: z.boolean(),
  namespace: dnsLabelSchema,
  /** The namespace in which the release still exists after a failed `helm uninstall`, or null. */
  orphanNamespace: dnsLabelSchema.nullable(),
  /** A value in the HelmChart that changes to make Helm run again with the same chart. Empty if there is none. */
  attempt: z.string(),
  isDeployed: z.boolean(),
  error: z.string().nullable(),
  objects: z.array(appObjectSchema),
  keptOnUninstall: z.array(appObjectSchema),
  /** The release's objects whose deletion destroys data, including those from earlier revisions. */
  withData: z.array(appObjectSchema),
  /** The YAML of the deployed objects and hooks, or null if there is no release. */
  rendered: z.string().nullable(),
  /** The values files that were applied last. */
  values: z.array(z.string()),
  /** The deployed chart's name, and whether Helm has stored any values for it. */
  chartName: z.string().optional(),
  hasValues: z.boolean().optional(),
})
export type ReleaseReport = z.infer<typeof releaseReportSchema>

export const apiGroupOf = (apiVersion: string): string =>
  apiVersion.slice(0, Math.max(0, apiVersion.indexOf('/')))

export const formatAppObject = ({ kind, namespace, name }: Omit<AppObject, 'group'>): string =>
  `${kind} ${namespace === null ? '' : `${namespace}/`}${name}`

/** Whether the object is a custom resource other than a HelmChart. muster cannot check the readiness of those. */
export const isCustomResource = ({ group }: AppObject): boolean =>
  group.includes('.') && !/\.k8s\.io$|^helm\.cattle\.io$/.test(group)
