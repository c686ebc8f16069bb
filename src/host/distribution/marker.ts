/** Reads and writes the marker file, which identifies the cluster and epoch of the data directory that contains it. */
import { dirname } from 'node:path'
import * as z from 'zod'
import { type Digest, digest } from '../../core/base/ids.ts'
import { makeDirectoryDurably, writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'

export interface Marker {
  /** The digest of the cluster's genesis, which identifies the cluster. */
  readonly genesis: Digest
  /** The datastore's epoch. It starts at 1, and increases with each new bootstrap, reset or restore. */
  readonly epoch: number
}

/**
 * The state of the datastore's data on disk. Unreadable data counts as present, because treating it as absent could
 * bootstrap a second cluster (rule 4 of docs/protocol.md: a cluster has only one datastore).
 */
export interface DataState {
  /** Whether etcd has started here before. It then resumes as the same member, regardless of its bootstrap flags. */
  readonly hasLog: boolean
  /** Whether any cluster data exists: a write-ahead log, files from an unfinished start, or CA keys. */
  readonly isPresent: boolean
  /**
   * The contents of the marker file, which identifies the cluster that owns the data. It is null if the file is missing
   * or unreadable. The file is written before etcd first starts, so it can exist without any data.
   */
  readonly marker: Marker | null
}

export function sameDatastore(a: Marker | null, b: Marker): boolean {
  return a !== null && a.genesis === b.genesis && a.epoch === b.epoch
}

export async function writeMarker(path: string, marker: Marker): Promise<void> {
  await makeDirectoryDurably(dirname(path))
  await writeDurably(path, `${JSON.stringify({ version: 1, ...marker })}\n`)
}

export function readMarker(path: string): Marker | null {
  const marker = readJsonFile(path, markerSchema)
  return marker && { genesis: digest(marker.genesis), epoch: marker.epoch }
}

/**
 * Whether the etcd data on disk (`stored`) is an earlier generation of the `desired` datastore, and so can be used to
 * rebuild it. Generations before `bootstrapEpoch` do not qualify, because the datastore was created from scratch then.
 */
export const isEarlierEpoch = (stored: Marker | null, desired: Marker, bootstrapEpoch: number): boolean =>
  stored !== null &&
  stored.genesis === desired.genesis &&
  stored.epoch >= bootstrapEpoch &&
  stored.epoch < desired.epoch

const markerSchema = z.strictObject({
  version: z.literal(1),
  genesis: z.string().regex(/^[0-9a-f]{64}$/),
  epoch: z.number().int().min(1).max(Number.MAX_SAFE_INTEGER),
})
