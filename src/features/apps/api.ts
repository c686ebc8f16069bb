/** Declares the API routes for apps. */

import * as z from 'zod'
import { appArchiveSchema } from '../../core/kubernetes/app-archives.ts'
import { ENDPOINT_LENGTH_MAX } from '../../core/status/health.ts'
import {
  boundedText,
  COMMAND_TIMEOUT_MS,
  get,
  post,
  queryFlag,
  type RouteTable,
} from '../../host/api/route.ts'
import {
  appObjectSchema,
  appStateSchema,
  appsSchema,
  leftoversSchema,
  REASON_LENGTH_MAX,
  releaseReportSchema,
  releaseRequestSchema,
  servedKindSchema,
} from './app-report.ts'
import { versionSchema } from './core/history.ts'
import { openRollbackSchema } from './core/outcomes.ts'
import { readerSchema } from './core/restarts.ts'
import { imageReportSchema } from './images/app-images.ts'

export const APP_ROUTES = {
  /**
   * Returns the state of each manifest, and with `objects` also the kinds and names of its objects. `check` names an
   * app whose objects are looked up in Kubernetes, or is `*` for all apps.
   */
  apps: get('/v1/apps', 'read', {
    request: z.object({ objects: queryFlag, check: boundedText(253).optional() }),
    answer: appsSchema.transform(({ apps }) => apps),
    timeoutMs: COMMAND_TIMEOUT_MS,
  }),
  /**
   * Lists the image archives uploaded by `muster app apply --image`. With `machines`, also lists
   * where they are imported.
   */
  appImages: get('/v1/apps/images', 'read', {
    request: z.object({ machines: queryFlag }),
    answer: z.object({
      archives: z.array(z.object(appArchiveSchema.shape)),
      machines: z.array(z.object({ name: z.string(), report: imageReportSchema.nullable() })),
    }),
    timeoutMs: COMMAND_TIMEOUT_MS,
  }),
  /** Makes Kubernetes reapply an app's current manifest. This works only on a server. */
  applyAgain: post('/v1/apps/again', 'datastore', {
    request: z.strictObject({ name: boundedText(253), sha256: boundedText(64) }),
    answer: z.object({ hasBegun: z.boolean() }),
    needsServer: true,
    isFirstStep: true,
  }),
  /** Reports whether Kubernetes may still have objects of an app that is not in the plan. */
  hasLeftovers: get('/v1/leftovers', 'read', {
    request: z.object({ app: z.string().default('') }),
    answer: leftoversSchema.extend({
      /** False if no server can tell, in which case `hasLeftovers` is true. */
      isChecked: z.boolean(),
    }),
    timeoutMs: COMMAND_TIMEOUT_MS,
  }),
} satisfies RouteTable

/** The maximum length of each list in an app's readiness report: its URLs, and the reasons why it is not ready. */
export const READINESS_LIST_LENGTH_MAX = 16

const objectName = boundedText(253).regex(/^[a-z0-9][a-z0-9.-]*$/)
const containerSchema = z.object({
  namespace: objectName,
  pod: objectName,
  container: objectName,
  previous: z.boolean(),
})

export const readinessSchema = appStateSchema.pick({ name: true, sha256: true }).extend({
  /** Why the app is not ready. The list is empty for a ready app. `isFinal` marks a Job that has failed. */
  blockers: z
    .array(
      z.object({
        reason: z.string().max(REASON_LENGTH_MAX),
        /** The object that is not ready. */
        object: appObjectSchema
          .pick({ kind: true, name: true })
          .extend({ namespace: z.string().max(253) })
          .optional(),
        crashed: containerSchema.optional(),
        isFinal: z.boolean().optional(),
        /** Marks a Job whose pod runs without an error, so that it only needs more time. */
        isRunning: z.boolean().optional(),
      }),
    )
    .max(READINESS_LIST_LENGTH_MAX),
  /**
   * The app's CronJobs whose latest Job has failed (`isFinal`), or has pods that cannot run. They are separate from
   * `blockers`, because they can be older than the version.
   */
  failingCronJobs: z
    .array(
      z.object({
        name: z.string().max(512),
        reason: z.string().max(REASON_LENGTH_MAX),
        isFinal: z.boolean(),
      }),
    )
    .max(READINESS_LIST_LENGTH_MAX),
  urls: z.array(z.string().max(ENDPOINT_LENGTH_MAX)).max(READINESS_LIST_LENGTH_MAX),
  /** The total restart count of the app's containers. */
  restarts: z.number(),
  /** True if readiness cannot be determined, because the app has custom resources but no pods of its own. */
  isUnknown: z.boolean(),
  /** True if the app's Helm release could not be read. This also sets `isUnknown`, but a retry may succeed. */
  isUnreadable: z.boolean().optional(),
  /** The time since a pod of the app became ready or restarted, or the plan changed. */
  steadyMs: z.number(),
  /** The shortest time for which a pod with restarts has been ready. Absent without such a pod. */
  sinceRestartMs: z.number().optional(),
  /**
   * Says whose pods are crashing: those of a workload's `only` revision, or those of the `previous` revision while the
   * updated pods have not started. Absent if none crash or the revision is unclear.
   */
  crashingRevision: z.enum(['only', 'previous']).optional(),
})
export type Readiness = z.infer<typeof readinessSchema>

export const workloadKindSchema = z.enum(['Deployment', 'StatefulSet', 'DaemonSet'])

export const terminatingSchema = z.object({
  namespaces: z.array(
    z.object({
      name: z.string().max(253),
      /** The conditions that are true, which say why the deletion has not finished. */
      conditions: z.array(
        z.object({ type: z.string().max(512), message: z.string().max(REASON_LENGTH_MAX) }),
      ),
    }),
  ),
})
export type TerminatingNamespace = z.infer<typeof terminatingSchema>['namespaces'][number]

export const WORKLOAD_ROUTES = {
  /** Returns the readiness of one app, or of all apps for `*`. An app is omitted if its readiness is unknown. */
  readiness: get('/v1/apps/readiness', 'read', {
    request: z.object({ app: boundedText(253) }),
    answer: z.object({ apps: z.array(readinessSchema) }),
    timeoutMs: COMMAND_TIMEOUT_MS,
  }),
  /** Lists the kinds that Kubernetes serves. The list is empty if no server can tell. */
  servedKinds: get('/v1/apps/kinds', 'read', {
    answer: z.object({ kinds: z.array(servedKindSchema) }),
    timeoutMs: COMMAND_TIMEOUT_MS,
  }),
  /** Lists the ports on which muster listens on this machine. */
  musterPorts: get('/v1/apps/muster-ports', 'read', {
    answer: z.object({
      ports: z.array(z.object({ port: z.string(), user: z.string(), key: z.string().optional() })),
    }),
  }),
  /** Lists those of the comma-separated namespaces that are being deleted. */
  terminatingNamespaces: get('/v1/apps/terminating-namespaces', 'read', {
    request: z.object({ names: boundedText(4_096) }),
    answer: terminatingSchema,
    timeoutMs: COMMAND_TIMEOUT_MS,
  }),
  /** Lists the workloads that read ConfigMaps or Secrets, without any values. */
  configReaders: get('/v1/apps/config-readers', 'read', {
    answer: z.object({ readers: z.array(readerSchema) }),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Returns a container's last log lines. Logs may contain secrets, so this needs the same right as the kubeconfig. */
  containerLog: post('/v1/apps/log', 'datastore', {
    request: containerSchema,
    answer: z.object({ lines: z.array(z.string()) }).transform(({ lines }) => lines),
    needsServer: true,
    isSecret: true,
  }),
  /** Restarts a workload that uses one of `images`, and deletes the pods that would block a StatefulSet's rollback. */
  finishRollback: post('/v1/apps/rollback-pods', 'datastore', {
    request: z.strictObject({
      kind: workloadKindSchema,
      namespace: objectName,
      name: objectName,
      images: z.array(boundedText(384)).max(4_096),
      /** Spares the pods of the StatefulSet's `currentRevision`, for a caller that may not be rolling back. */
      keepCurrent: z.boolean().optional(),
    }),
    answer: z.object({ isRestarted: z.boolean(), pods: z.array(z.string()) }),
    needsServer: true,
  }),
  /** Creates a namespace unless it exists. The namespace belongs to no app, so removing an app never deletes it. */
  createNamespace: post('/v1/apps/namespace', 'datastore', {
    request: z.strictObject({ name: objectName }),
    answer: z.object({ isNew: z.boolean() }),
    needsServer: true,
  }),
} satisfies RouteTable

export const CHART_ROUTES = {
  /** Returns a chart app's Helm release, including its values. */
  release: post('/v1/apps/release', 'datastore', {
    request: releaseRequestSchema,
    answer: releaseReportSchema,
    needsServer: true,
    isFirstStep: true,
    isSecret: true,
  }),
} satisfies RouteTable

export const HISTORY_ROUTES = {
  /** Lists an app's kept versions, oldest first, and the names of all apps that have any. */
  appHistory: get('/v1/apps/history', 'read', {
    request: z.object({ app: boundedText(253) }),
    answer: z.object({
      versions: z.array(versionSchema),
      names: z.array(z.string()),
      rollback: openRollbackSchema.optional(),
    }),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Records that a rollback begins, or with null that it has finished, so that a repeated command can continue it. */
  markRollback: post('/v1/apps/rollback-mark', 'datastore', {
    request: z.strictObject({ app: boundedText(253), rollback: openRollbackSchema.nullable() }),
    answer: z.object({}),
    needsServer: true,
  }),
  /** Returns the manifest of a kept version, including its Secrets, or null if the cluster does not have it. */
  appManifest: post('/v1/apps/manifest', 'datastore', {
    request: z.strictObject({ app: boundedText(253), number: z.int() }),
    answer: z.object({ text: z.string().nullable() }),
    needsServer: true,
    isFirstStep: true,
    isSecret: true,
  }),
} satisfies RouteTable
