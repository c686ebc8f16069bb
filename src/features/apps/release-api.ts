/**
 * Declares the API routes that only `muster sites apply` uses.
 *
 * A release here is a change that is rolled out to the sites of a fleet in waves, not a Helm release. A soak is the
 * time for which a wave must run it before the next wave changes (rule 26 of docs/protocol.md).
 */
import * as z from 'zod'
import { boundedText, COMMAND_TIMEOUT_MS, get, post, type RouteTable } from '../../host/api/route.ts'
import { appObjectSchema } from './app-report.ts'

const driftSchema = z.object({ app: z.string(), object: appObjectSchema, fields: z.array(z.string()) })
export type Drift = z.infer<typeof driftSchema>

/**
 * The faults that the site had before it got a change, the digest of a change that has passed its waves, or the mark of
 * another site that has not passed its soak since it was changed.
 */
export const recordEntrySchema = z.union([
  z.object({ faultsBefore: z.array(boundedText(600)).max(1_024) }),
  z.object({ passed: boundedText(64) }),
  z.object({ unconfirmed: z.literal(true) }),
])

/** Names a part of a fleet folder, such as `image` or `app.till`, or another site, such as `site.shop-4`. */
const partSchema = boundedText(253).regex(/^[a-z][\w.-]*$/)
const recordSchema = z.record(partSchema, recordEntrySchema)
export type ReleaseRecord = z.infer<typeof recordSchema>

export const RELEASE_ROUTES = {
  /** Lists the fields of the apps' objects that were changed with kubectl. `unread` names the apps that were not checked. */
  drift: get('/v1/apps/drift', 'datastore', {
    answer: z.object({ drift: z.array(driftSchema), unread: z.array(z.string()) }),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Returns the site's release record (rule 26 of docs/protocol.md). */
  releaseRecord: get('/v1/apps/release-record', 'datastore', {
    answer: z.object({ record: recordSchema }),
    timeoutMs: COMMAND_TIMEOUT_MS,
    needsServer: true,
  }),
  /** Replaces entries of the release record. Null deletes an entry. */
  recordRelease: post('/v1/apps/record-release', 'datastore', {
    request: z.strictObject({ entries: z.record(partSchema, recordEntrySchema.nullable()) }),
    answer: z.object({}),
    needsServer: true,
  }),
} satisfies RouteTable
