/** Declares the API routes for offline bundles. */

import { pathSchema } from '../../host/api/request-schemas.ts'
import type { RouteTable } from '../../host/api/route.ts'
import { IMAGE_MS, post } from '../../host/api/route.ts'
import { bundleAnswerSchema, bundleFileAnswerSchema, fileWantedSchema } from './manifest.ts'

export const BUNDLE_ROUTES = {
  /** Stores a bundle for all machines. */
  loadBundle: post('/v1/bundles', 'machine', {
    request: pathSchema,
    answer: bundleAnswerSchema,
    timeoutMs: IMAGE_MS,
  }),
  /** Gets a file of some machine's bundle. */
  bundleFile: post('/v1/bundles/file', 'machine', {
    request: fileWantedSchema,
    answer: bundleFileAnswerSchema,
    timeoutMs: IMAGE_MS,
  }),
} satisfies RouteTable
