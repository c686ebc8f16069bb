/**
 * Stores the app history in kube-system, so that it needs no format level and is part of every datastore backup. One
 * ConfigMap lists the versions. Their manifests are in Secrets, compressed and split to fit the size limit.
 */

import { isDeepStrictEqual, promisify } from 'node:util'
import { gunzip, gzip } from 'node:zlib'
import * as z from 'zod'
import { MANIFEST_BYTES_MAX } from '../../../config/manifest/read-manifest.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { secretPath } from '../../../host/distribution/kubernetes/api.ts'
import { hasStatus, nullOnStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { type ApiRequester, patchObject, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { metadataSchema, section, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { PeerCallError } from '../../../host/net/rpc/protocol.ts'
import { type AppVersion, EMPTY_APP_HISTORY, type History, historySchema } from '../core/history.ts'
import { openRollbackSchema, outcomeSchema } from '../core/outcomes.ts'

const CONFIG_MAP_NAME = 'muster-app-history'
const CONFIG_MAPS_PATH = '/api/v1/namespaces/kube-system/configmaps'
const HISTORY_PATH = `${CONFIG_MAPS_PATH}/${CONFIG_MAP_NAME}`
const CHUNK_BYTES = 900 * 1024
const UPDATE_ATTEMPTS_MAX = 5

const storedSchema = z.object({ metadata: metadataSchema, data: section({ history: text, progress: text }) })
type StoredHistory = z.infer<typeof storedSchema>
/** The outcomes and the open rollback of each app, which are stored under their own key in the ConfigMap. */
const progressSchema = z.array(
  z.object({
    name: z.string(),
    outcomes: z.array(
      z.object({ number: z.int(), content: z.string(), outcome: outcomeSchema.optional().catch(undefined) }),
    ),
    rollback: openRollbackSchema.optional(),
  }),
)
const chunkSchema = z.object({ data: section({ part: text }) })

const secretPrefixOf = (app: string, { number, sha256 }: AppVersion): string =>
  `muster-app-version.${sha256Hex(`${app} ${number} ${sha256}`).slice(0, 32)}`

const indexManifests = ({ apps }: History): Map<string, { app: string; sha256: string }> =>
  new Map(
    apps.flatMap(({ name, versions }) =>
      versions.map(
        (version) => [secretPrefixOf(name, version), { app: name, sha256: version.sha256 }] as const,
      ),
    ),
  )

/** @throws if the history is damaged, because an empty history would make every kept image look unused */
function parseHistory(stored: StoredHistory | null): History {
  if (stored === null) return EMPTY_APP_HISTORY
  const history = historySchema.safeParse(jsonOrNull(stored.data.history)).data
  if (history === undefined) {
    throw new PeerCallError(
      'MUSTER_E_APP_HISTORY',
      `the app history in the ConfigMap kube-system/${CONFIG_MAP_NAME} is damaged`,
      'repair that ConfigMap, or delete it to start a new history',
    )
  }

  const progress = progressSchema.safeParse(jsonOrNull(stored.data.progress)).data ?? []
  const apps = history.apps.map((app) => {
    const { outcomes = [], rollback } = progress.find(({ name }) => name === app.name) ?? {}
    const versions = app.versions.map((version) => {
      const recorded = outcomes.find(
        ({ number, content }) => number === version.number && content === version.content,
      )
      return recorded?.outcome === undefined ? version : { ...version, outcome: recorded.outcome }
    })
    return { ...app, versions, ...(rollback && { rollback }) }
  })
  return { ...history, apps }
}

function serializeHistory(history: History): StoredHistory['data'] {
  const apps = history.apps.map(({ rollback: _, versions, ...app }) => ({
    ...app,
    versions: versions.map(({ outcome: _outcome, ...version }) => version),
  }))
  const progress = history.apps.map(({ name, versions, rollback }) => ({
    name,
    outcomes: versions.map(({ number, content, outcome }) => ({ number, content, outcome })),
    rollback,
  }))
  return { history: JSON.stringify({ ...history, apps }), progress: JSON.stringify(progress) }
}

export const readHistory = async (api: ApiRequester): Promise<History> =>
  parseHistory(await readObject(api, HISTORY_PATH, storedSchema))

/** Updates the history by compare-and-swap. A manifest is stored before it is listed, and deleted after it is unlisted. */
export async function changeHistory(
  api: ApiRequester,
  change: (history: History) => History,
  manifestOf: (sha256: string) => Promise<Buffer>,
): Promise<History> {
  for (let attempt = 1; ; attempt++) {
    const stored = await readObject(api, HISTORY_PATH, storedSchema)
    const before = parseHistory(stored)
    const history = change(before)
    if (isDeepStrictEqual(history, before) || (stored === null && history.apps.length === 0)) return history

    const oldManifests = indexManifests(before)
    const newManifests = indexManifests(history)
    for (const [prefix, { app, sha256 }] of newManifests) {
      if (!oldManifests.has(prefix)) await writeChunks(api, prefix, app, await manifestOf(sha256))
    }

    const data = serializeHistory(history)
    try {
      if (stored === null) {
        await api.request('POST', CONFIG_MAPS_PATH, { metadata: { name: CONFIG_MAP_NAME }, data })
      } else {
        await patchObject(api, HISTORY_PATH, stored, { data })
      }
    } catch (error) {
      if (attempt < UPDATE_ATTEMPTS_MAX && hasStatus(error, 409)) continue
      throw error
    }

    for (const prefix of oldManifests.keys()) if (!newManifests.has(prefix)) await deleteChunks(api, prefix)
    return history
  }
}

/** Compresses each chunk separately, so that chunks from servers with different zlib versions fit together. */
async function writeChunks(api: ApiRequester, prefix: string, app: string, manifest: Buffer): Promise<void> {
  const storedBytes = Math.min(manifest.length, MANIFEST_BYTES_MAX)
  for (let index = 0; index * CHUNK_BYTES < storedBytes; index++) {
    const chunk = manifest.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES)
    const compressed = await promisify(gzip)(chunk)

    const metadata = { name: `${prefix}.${index}`, labels: { 'muster.dev/history': `${app}.app` } }
    const data = { part: compressed.toString('base64') }
    await nullOnStatus(409, api.request('POST', secretPath('kube-system'), { metadata, data }))
  }
}

const chunkPaths = (prefix: string): string[] =>
  Array.from({ length: Math.ceil(MANIFEST_BYTES_MAX / CHUNK_BYTES) }, (_, chunkIndex) =>
    secretPath('kube-system', `${prefix}.${chunkIndex}`),
  )

async function deleteChunks(api: ApiRequester, prefix: string): Promise<void> {
  for (const path of chunkPaths(prefix)) {
    if ((await nullOnStatus(404, api.request('DELETE', path))) === null) return
  }
}

/** Returns a version's manifest, or null if its Secrets were deleted or changed. */
export async function readVersionManifest(
  api: ApiRequester,
  app: string,
  version: AppVersion,
): Promise<string | null> {
  const chunks: Buffer[] = []
  for (const path of chunkPaths(secretPrefixOf(app, version))) {
    const secret = await readObject(api, path, chunkSchema)
    if (secret === null) break
    chunks.push(Buffer.from(secret.data.part, 'base64'))
  }

  const manifest = await promisify(gunzip)(Buffer.concat(chunks), {
    maxOutputLength: MANIFEST_BYTES_MAX,
  }).catch(() => '')
  return sha256Hex(manifest) === version.sha256 ? manifest.toString() : null
}
