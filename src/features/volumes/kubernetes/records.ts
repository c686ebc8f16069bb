/** Stores each volume's backup state in a ConfigMap, and the backup encryption key in a Secret, both in kube-system. */

import { createHash, randomBytes } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import * as z from 'zod'
import type { Clock } from '../../../host/base/clock.ts'
import { makeDirectoryDurably, writeDurably } from '../../../host/base/files/durable-file.ts'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { KubernetesApiError, secretPath } from '../../../host/distribution/kubernetes/api.ts'
import { hasStatus, nullOnStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import {
  type ApiRequester,
  listObjects,
  patchObject,
  readObject,
} from '../../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../../host/distribution/kubernetes/schemas.ts'
import {
  type ClusterView,
  epochOf,
  type RecordedVolume,
  recordSchema,
  type VolumeRecord,
} from '../core/record.ts'

export const CONFIG_MAPS = '/api/v1/namespaces/kube-system/configmaps'
const RECORD_LABEL = 'muster.dev/volume'
const KEY_SECRET_NAME = 'muster-volume-backups'
const ATTEMPTS_MAX = 9
const BUSY_RETRY_DELAY_MS = 2_000

/**
 * Returns the name of the ConfigMap with a volume's backup state. The PersistentVolume's name is hashed, because adding
 * a prefix to it could exceed the length limit for object names.
 */
export const recordName = (volume: string): string =>
  `muster-volume-${createHash('sha256').update(volume).digest('hex').slice(0, 16)}`

const recordPath = (volume: string): string => `${CONFIG_MAPS}/${recordName(volume)}`

const storedSchema = z
  .object({ metadata: metadataSchema, data: z.object({ record: z.string() }).catch({ record: '' }) })
  .transform(({ metadata, data }) => ({
    metadata,
    record: recordSchema.safeParse(jsonOrNull(data.record)).data ?? null,
  }))

export async function readRecords(api: ApiRequester): Promise<VolumeRecord[]> {
  const stored = await listObjects(api, CONFIG_MAPS, storedSchema, {
    labelSelector: `${RECORD_LABEL}=record`,
  })
  return stored.flatMap(({ record }) => record ?? [])
}

/**
 * Whether an API error is worth retrying: no response, or a status from 429 up. Backups slow down etcd's disk, and one
 * timeout must not fail a long job.
 */
const isBusy = (error: unknown): boolean =>
  error instanceof KubernetesApiError && (error.status ?? 500) >= 429

/**
 * Updates a volume's stored backup state by compare-and-swap. `change` gets the current state, or a blank one, and runs
 * again on each retry.
 */
export async function changeRecord(
  { api, view, clock }: { readonly api: ApiRequester; readonly clock: Clock; view(): ClusterView },
  { name, claim }: RecordedVolume,
  change: (record: VolumeRecord) => Partial<VolumeRecord>,
): Promise<VolumeRecord> {
  for (let attempt = 1; ; attempt++) {
    try {
      const stored = await readObject(api, recordPath(name), storedSchema)
      const previous =
        stored?.record?.claim === claim
          ? stored.record
          : recordSchema.parse({ volume: name, claim, cluster: view().cluster, since: clock.now() })
      const record = recordSchema.parse({ ...previous, ...change(previous) })

      const data = { record: JSON.stringify(record) }
      const metadata = { name: recordName(name), labels: { [RECORD_LABEL]: 'record' } }
      if (stored !== null) await patchObject(api, recordPath(name), stored, { data })
      else await api.request('POST', CONFIG_MAPS, { metadata, data })
      return record
    } catch (error) {
      if (attempt === ATTEMPTS_MAX || !(hasStatus(error, 409) || isBusy(error))) throw error
      if (isBusy(error)) await clock.sleep(BUSY_RETRY_DELAY_MS)
    }
  }
}

/**
 * Returns a fencing token for a volume's backup state. A job that sees the token change has been superseded. The token
 * covers the operation in progress (`order`) and the server that owns it. Without an operation, it covers the last
 * outcome, the last cancellation and the time of the last backup.
 */
const fencingToken = (record: VolumeRecord | null): string =>
  `${epochOf(record)} ${record?.order ? '' : record?.backup?.at}`

/**
 * Updates a volume's stored backup state, but throws if another job has taken over the volume since `volume` was read
 * (rule 21 of docs/protocol.md: a superseded job commits nothing).
 */
export const changeIfCurrent: typeof changeRecord = (server, volume, change) =>
  changeRecord(server, volume, (record) => {
    if (fencingToken(record) !== fencingToken(volume.record)) {
      throw new Error('another job has superseded this backup')
    }
    return change(record)
  })

/**
 * Deletes a volume's record if its PersistentVolume is gone and no operation is in progress.
 * @param mayDrop judges the record as it is now, because a final backup may have changed it since it was listed
 */
export async function dropRecord(
  api: ApiRequester,
  volume: string,
  mayDrop: (record: VolumeRecord) => boolean,
): Promise<void> {
  const stored = await readObject(api, recordPath(volume), storedSchema)
  if (!stored?.record || stored.record.order || !mayDrop(stored.record)) return
  if (
    (await readObject(api, `/api/v1/persistentvolumes/${encodeURIComponent(volume)}`, z.object({}))) !== null
  ) {
    return
  }

  const preconditions = { resourceVersion: stored.metadata.resourceVersion }
  await nullOnStatus(404, api.request('DELETE', recordPath(volume), { preconditions }))
}

const secretSchema = z.object({ data: z.object({ key: z.base64().min(1) }) })

/** Returns the cluster's encryption key for volume backups, or null if it has not been created yet. */
export async function existingKey(api: ApiRequester): Promise<string | null> {
  const secret = await readObject(api, secretPath('kube-system', KEY_SECRET_NAME), secretSchema)
  return secret && atob(secret.data.key)
}

/**
 * Returns the cluster's encryption key for volume backups, and creates it on first use.
 * @param file stores a copy of the key, because a restored datastore may predate the key
 */
export async function clusterKey(api: ApiRequester, file: string): Promise<string> {
  const keyOnDisk = await nullIfMissing(readFile(file, 'utf8'))
  const readSecret = () => readObject(api, secretPath('kube-system', KEY_SECRET_NAME), secretSchema)
  let secret = await readSecret()
  if (secret === null) {
    const newSecret = {
      metadata: { name: KEY_SECRET_NAME },
      immutable: true,
      data: { key: btoa(keyOnDisk ?? randomBytes(32).toString('hex')) },
    }
    await nullOnStatus(409, api.request('POST', secretPath('kube-system'), newSecret))
    secret = secretSchema.parse(await readSecret())
  }

  const key = atob(secret.data.key)
  if (key !== keyOnDisk) {
    await makeDirectoryDurably(dirname(file))
    await writeDurably(file, key)
  }
  return key
}
