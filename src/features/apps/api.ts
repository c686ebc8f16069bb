/** Declares the API routes for apps. */

import * as z from 'zod'
import { appArchiveSchema } from '../../core/kubernetes/app-archives.ts'
import { boundedText, COMMAND_MS, get, post, queryFlag, type RouteTable } from '../../host/api/route.ts'
import { appsSchema, leftoversSchema } from './app-report.ts'
import { imageReportSchema } from './images/app-images.ts'

export const APP_ROUTES = {
  /**
   * Returns the state of each manifest, and with `objects` also the kinds and names of its objects. `check` names an
   * app whose objects are looked up in Kubernetes, or is `*` for all apps.
   */
  apps: get('/v1/apps', 'read', {
    request: z.object({ objects: queryFlag, check: boundedText(253).optional() }),
    answer: appsSchema.transform(({ apps }) => apps),
    timeoutMs: COMMAND_MS,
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
    timeoutMs: COMMAND_MS,
  }),
  /** Makes Kubernetes reapply an app's current manifest. This works only on a server. */
  applyAgain: post('/v1/apps/again', 'datastore', {
    request: z.strictObject({ name: boundedText(253), sha256: boundedText(64) }),
    answer: z.object({ hasBegun: z.boolean() }),
    needsServer: true,
    isFirstStep: true,
  }),
  /** Reports whether Kubernetes still has objects of an app that is not in the plan. */
  hasLeftovers: get('/v1/leftovers', 'read', {
    request: z.object({ app: z.string().default('') }),
    answer: leftoversSchema.transform(({ hasLeftovers }) => hasLeftovers),
    timeoutMs: COMMAND_MS,
  }),
} satisfies RouteTable
