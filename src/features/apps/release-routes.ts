/** Implements the routes with which `muster sites apply` finds drift, and tells old faults from new ones. */
import { readFile } from 'node:fs/promises'
import * as z from 'zod'
import { manifestObjects } from '../../config.ts'
import { manifestsOf } from '../../core/kubernetes/settings.ts'
import { type BoundRoute, bindRoutes } from '../../host/api/routing.ts'
import { isRecord, jsonOrNull } from '../../host/base/files/json.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { nullOnStatus } from '../../host/distribution/kubernetes/api-error.ts'
import { type ApiRequester, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { stringMap } from '../../host/distribution/kubernetes/schemas.ts'
import { readHelmChart, releaseObjects } from './charts/release.ts'
import { ClusterObjects } from './cluster-objects.ts'
import { driftedFields } from './core/drift.ts'
import { type DesiredObject, parseManifestContent } from './manifest-content.ts'
import { type Drift, RELEASE_ROUTES, type ReleaseRecord, recordEntrySchema } from './release-api.ts'

const CONFIG_MAPS_PATH = '/api/v1/namespaces/kube-system/configmaps'
const RECORD_NAME = 'muster-releases'
const RECORD_PATH = `${CONFIG_MAPS_PATH}/${RECORD_NAME}`

export const releaseRoutes = (
  context: FeatureContext,
  withApi: <T>(use: (api: ApiRequester) => Promise<T>) => Promise<T>,
): BoundRoute[] =>
  bindRoutes(RELEASE_ROUTES, {
    drift: () => withApi((api) => readDrift(api, context)),
    releaseRecord: async () => ({ record: await withApi(readReleaseRecord) }),
    async recordRelease({ entries }) {
      await withApi((api) => writeRecord(api, entries))
      return {}
    },
  })

async function readDrift(
  api: ApiRequester,
  context: FeatureContext,
): Promise<{ drift: Drift[]; unread: string[] }> {
  const cluster = new ClusterObjects(api, 'default')
  const drift: Drift[] = []
  const unread: string[] = []

  for (const { name: app, sha256 } of manifestsOf(context.settings().k3s)) {
    const objects = await readDesiredObjects(api, app, await context.content.find(sha256))
    if (objects === null) unread.push(app)
    for (const object of objects ?? []) {
      const live = await cluster.readFull(object)
      const fields = live === null ? [] : driftedFields(asStored(object), live)
      const { group, kind, namespace, name } = object
      if (fields.length > 0) drift.push({ app, object: { group, kind, namespace, name }, fields })
    }
  }
  return { drift, unread }
}

/** Returns the objects of an app's manifest or Helm release, or null if this server cannot read the manifest. */
async function readDesiredObjects(
  api: ApiRequester,
  app: string,
  path: string | null,
): Promise<readonly DesiredObject[] | null> {
  const chart = await readHelmChart(api, app)
  if (chart?.digest !== undefined) return await releaseObjects(api, chart)

  if (path === null) return null
  const { objects, parseError } = await parseManifestContent(await readFile(path), manifestObjects)
  return parseError === null ? objects : null
}

/** Moves a Secret's `stringData` into `data`, as the API server does. */
function asStored({ kind, value }: DesiredObject): Record<string, unknown> {
  const { stringData, ...fields }: Record<string, unknown> = { ...value }
  if (kind !== 'Secret' || !isRecord(stringData)) return fields
  const encoded = Object.entries(stringData).map(([key, text]) => [
    key,
    Buffer.from(String(text ?? '')).toString('base64'),
  ])
  return { ...fields, data: { ...Object(fields.data), ...Object.fromEntries(encoded) } }
}

export async function readReleaseRecord(api: ApiRequester): Promise<ReleaseRecord> {
  const stored = await readObject(api, RECORD_PATH, z.object({ data: stringMap }))
  const entries = Object.entries(stored?.data ?? {}).flatMap(([part, text]) => {
    const entry = recordEntrySchema.safeParse(jsonOrNull(text)).data
    return entry === undefined ? [] : [[part, entry] as const]
  })
  return Object.fromEntries(entries)
}

/** Each entry has its own key in the ConfigMap, so that concurrent writers keep each other's entries. */
async function writeRecord(
  api: ApiRequester,
  entries: Readonly<Record<string, object | null>>,
): Promise<void> {
  const texts = Object.entries(entries).map(([part, entry]) => [part, entry && JSON.stringify(entry)])
  const patch = { data: Object.fromEntries(texts) }

  if ((await nullOnStatus(404, api.request('PATCH', RECORD_PATH, patch))) !== null) return
  await nullOnStatus(409, api.request('POST', CONFIG_MAPS_PATH, { metadata: { name: RECORD_NAME } }))
  await api.request('PATCH', RECORD_PATH, patch)
}
