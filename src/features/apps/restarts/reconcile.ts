/**
 * Compares the plan's apps with the record of their configuration, and restarts the workloads that read a changed object.
 * Any server may run a pass at any time: a restart is first recorded by compare-and-swap, and sending it is idempotent.
 */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { valueAtPath } from '../../../config/manifest/object-checks.ts'
import { manifestObjects } from '../../../config.ts'
import type { Clock } from '../../../host/base/clock.ts'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { secretPath } from '../../../host/distribution/kubernetes/api.ts'
import {
  type ApiRequester,
  namespacedObjectPath,
  patchObject,
  readObject,
} from '../../../host/distribution/kubernetes/objects.ts'
import { podPath } from '../../../host/distribution/kubernetes/pods.ts'
import { metadataSchema, section, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { PeerCallError } from '../../../host/net/rpc/protocol.ts'
import type { AppState } from '../app-report.ts'
import { joinRenderedYaml, readRevisions } from '../charts/release.ts'
import { EMPTY_APP_HISTORY } from '../core/history.ts'
import { hasStayedReady } from '../core/outcomes.ts'
import {
  type AppRecord,
  type ConfigRecord,
  configRecordSchema,
  type ObservedVersion,
  type PlannedApp,
  type Restart,
  recordConfigs,
} from '../core/restarts.ts'
import { readHistory } from '../history/store.ts'
import { type DesiredObject, parseManifestContent } from '../manifest-content.ts'
import { replaceStuckPods } from '../rollback-pods.ts'
import { versionContent } from './content.ts'
import { listReaders, RESTART_LABEL } from './readers.ts'

/** The record has digests of Secrets. It is a Secret beside those of the app history, which have the values. */
const RECORD_NAME = 'muster-app-configs'
const RECORD_PATH = secretPath('kube-system', RECORD_NAME)

const storedSchema = z
  .object({ metadata: metadataSchema, data: section({ record: text }) })
  .transform(({ metadata, data }) => ({
    metadata,
    /** Null if it is damaged. A new record then begins, which restarts nothing. */
    record:
      configRecordSchema.safeParse(jsonOrNull(Buffer.from(data.record, 'base64').toString())).data ?? null,
  }))
type StoredRecord = z.infer<typeof storedSchema>

const objectSchema = z.object({ metadata: metadataSchema, status: section({ phase: text }) })

export interface PlanView extends Pick<ConfigRecord, 'era' | 'index'> {
  readonly apps: readonly AppState[]
  readManifest(sha256: string): Promise<Uint8Array>
}

export const readConfigRecord = (api: ApiRequester): Promise<StoredRecord | null> =>
  readObject(api, RECORD_PATH, storedSchema)

/** Runs one pass. An error that concerns one app or workload is thrown at the end, so that it delays no other. */
export async function reconcileRestarts(api: ApiRequester, clock: Clock, plan: PlanView): Promise<void> {
  const errors: unknown[] = []
  const keepError = (error: unknown): null => {
    errors.push(error)
    return null
  }

  const previous = await readConfigRecord(api)
  const apps = await observeApps(api, plan, previous?.record ?? null, keepError)
  const readers = apps.some(({ version }) => version !== null) ? await listReaders(api) : []
  const record = recordConfigs(previous?.record ?? null, { ...plan, apps }, readers, String(clock.now()))
  const stored = await writeRecord(api, previous, record)

  const sentApps: AppRecord[] = []
  for (const app of record.apps) {
    const restarts: Restart[] = []
    for (const restart of app.restarts) {
      const isSent = restart.isSent || (await sendRestart(api, clock, restart, stored).catch(keepError))
      restarts.push({ ...restart, isSent: isSent === true })
    }
    sentApps.push({ ...app, restarts })
  }
  await writeRecord(api, stored, { ...record, apps: sentApps })
  if (errors.length > 0) throw errors[0]
}

async function writeRecord(
  api: ApiRequester,
  stored: StoredRecord | null,
  record: ConfigRecord,
): Promise<StoredRecord> {
  if (stored !== null && isDeepStrictEqual(stored.record?.apps, record.apps)) return stored

  const data = { record: Buffer.from(JSON.stringify(record)).toString('base64') }
  if (stored !== null) return storedSchema.parse(await patchObject(api, RECORD_PATH, stored, { data }))
  const created = await api.request('POST', secretPath('kube-system'), {
    metadata: { name: RECORD_NAME },
    data,
  })
  return storedSchema.parse(JSON.parse(created))
}

async function observeApps(
  api: ApiRequester,
  plan: PlanView,
  record: ConfigRecord | null,
  keepError: (error: unknown) => null,
): Promise<PlannedApp[]> {
  // A damaged history must not stop the restarts.
  const history = await readHistory(api).catch((error: unknown) => {
    if (error instanceof PeerCallError) return EMPTY_APP_HISTORY
    throw error
  })

  const apps: PlannedApp[] = []
  for (const app of plan.apps) {
    const { name, sha256, state } = app
    const newest = history.apps.find((other) => other.name === name)?.versions.at(-1)
    const isSteady = newest?.sha256 === sha256 && hasStayedReady(newest)
    const recorded = record?.apps.find((other) => other.name === name)

    const isUnread = record === null || recorded?.sha256 === null
    const isRecorded = recorded?.sha256 === sha256 && recorded.isApplied === (state === 'applied')
    const mayHaveChanged = !isRecorded || (recorded.hasCharts && !isSteady)
    const isStarted = state !== 'pending' || app.reason !== null
    const isDue = isUnread || (mayHaveChanged && isStarted)

    const version = isDue ? await observeVersion(api, app, plan).catch(keepError) : null
    apps.push({ name, hasStayedReady: isSteady, version })
  }
  return apps
}

/** Returns what the manifest and its Helm releases define, or null while Helm is at work. */
async function observeVersion(
  api: ApiRequester,
  { sha256, state }: AppState,
  plan: PlanView,
): Promise<ObservedVersion | null> {
  const objects = await parseObjects(await plan.readManifest(sha256), 'default')
  const charts = objects.filter(({ group, kind }) => group === 'helm.cattle.io' && kind === 'HelmChart')
  if (charts.length > 0 && state === 'pending') return null

  let isApplied = state === 'applied'
  for (const { name, value, ...chart } of charts) {
    const namespace = String(valueAtPath(value, 'spec', 'targetNamespace') || chart.namespace)
    const [newest] = await readRevisions(api, { name, namespace })
    if (newest === undefined) continue
    if (newest.status?.startsWith('pending')) return null

    isApplied &&= newest.status === 'deployed'
    // Helm renders every hook for each revision, but applies only those that it runs.
    const content = newest.content()
    const hooks = content.hooks.filter(({ last_run }) => last_run.phase === 'Succeeded')
    objects.push(...(await parseObjects(Buffer.from(joinRenderedYaml({ ...content, hooks })), namespace)))
  }
  return { sha256, isApplied, hasCharts: charts.length > 0, ...versionContent(objects, 'default') }
}

async function parseObjects(yaml: Uint8Array, namespace: string): Promise<DesiredObject[]> {
  const { objects, parseError } = await parseManifestContent(yaml, manifestObjects)
  // The parser's error is left out, because it can quote a Secret.
  if (parseError !== null) throw new Error('muster cannot parse the manifest or Helm release of an app')
  return objects.map((object) => ({ ...object, namespace: object.namespace ?? namespace }))
}

/** Returns whether nothing is left to do. A pod without a controller is left to the user, because nothing recreates it. */
async function sendRestart(
  api: ApiRequester,
  clock: Clock,
  restart: Restart,
  stored: StoredRecord,
): Promise<boolean> {
  const { kind, token } = restart
  const path =
    kind === 'Pod'
      ? podPath(restart)
      : namespacedObjectPath('/apis/apps/v1', `${kind.toLowerCase()}s`, restart)
  const object = await readObject(api, path, objectSchema)
  if (object === null) return true
  if (kind === 'Pod')
    return object.metadata.uid !== token || ['Succeeded', 'Failed'].includes(object.status.phase)

  // A slow server must not replace the label of a later restart. Either the record or the workload has changed then.
  if ((await readConfigRecord(api))?.metadata.resourceVersion !== stored.metadata.resourceVersion)
    return false
  await patchObject(api, path, object, {
    spec: { template: { metadata: { labels: { [RESTART_LABEL]: token } } } },
  })

  if (kind === 'StatefulSet') await replaceStuckPods(api, clock, restart, true)
  return true
}
