/** Says to which datastore the data belongs. It lies inside the data directory: both move together. */
import { readFileSync } from 'node:fs'
import { dirname } from 'node:path'
import * as z from 'zod'
import { type Digest, digest } from '../../core/base/ids.ts'
import { makeDirectoryDurably, writeDurably } from '../base/files/durable-file.ts'

export interface Marker {
  readonly genesis: Digest
  /** Number of the initialisation, from 1 on. */
  readonly epoch: number
}

/** Unreadable data counts as somebody's: founding a datastore beside it cannot be undone (rule 4). */
export interface DataState {
  /** The datastore has started here. The program continues as its member, whatever its flags say. */
  readonly hasLog: boolean
  /** A log, files of an unfinished start, or CA keys. */
  readonly isPresent: boolean
  /** Null where missing or unreadable. With a marker but no data, the program never started. */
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
  try {
    const { genesis, epoch } = markerSchema.parse(JSON.parse(readFileSync(path, 'utf8')))
    return { genesis: digest(genesis), epoch }
  } catch {
    return null
  }
}

/** Whether a new era may continue from this data. */
export const isEarlierEpoch = (found: Marker | null, wanted: Marker, made: number): boolean =>
  found !== null && found.genesis === wanted.genesis && found.epoch >= made && found.epoch < wanted.epoch

const markerSchema = z.strictObject({
  version: z.literal(1),
  genesis: z.string().regex(/^[0-9a-f]{64}$/),
  epoch: z.number().int().min(1).max(Number.MAX_SAFE_INTEGER),
})
