/** Declares the API routes for offline bundles. */

import { pathSchema } from '../../host/api/request-schemas.ts'
import { IMAGE_TRANSFER_TIMEOUT_MS, post, type RouteTable } from '../../host/api/route.ts'
import { bundleAnswerSchema, bundleFileAnswerSchema, bundleFileRequestSchema } from './manifest.ts'

export const BUNDLE_ROUTES = {
  /** Loads a bundle into the content store, from which all machines can fetch its files. */
  loadBundle: post('/v1/bundles', 'machine', {
    request: pathSchema,
    answer: bundleAnswerSchema,
    timeoutMs: IMAGE_TRANSFER_TIMEOUT_MS,
  }),
  /** Fetches a file from a bundle that was loaded on any machine. */
  bundleFile: post('/v1/bundles/file', 'machine', {
    request: bundleFileRequestSchema,
    answer: bundleFileAnswerSchema,
    timeoutMs: IMAGE_TRANSFER_TIMEOUT_MS,
  }),
} satisfies RouteTable
