/**
 * Records the default k3s version of a machine that has no preinstalled k3s. The machine runs this version whenever the
 * settings specify none, such as after a k3s upgrade is rolled back. Updating muster does not change the record.
 */
import { join } from 'node:path'
import * as z from 'zod'
import { makeDirectoryDurably, writeDurably } from '../../../base/files/durable-file.ts'
import { readJsonFile } from '../../../base/files/json.ts'

const recordSchema = z.object({ version: z.literal(1), k3s: z.string().max(128) })

export function readDefaultVersion(stateDirectory: string): string | null {
  return readJsonFile(recordPath(stateDirectory), recordSchema)?.k3s ?? null
}

export async function writeDefaultVersion(stateDirectory: string, k3s: string): Promise<void> {
  if (readDefaultVersion(stateDirectory) === k3s) return
  await makeDirectoryDurably(stateDirectory)
  await writeDurably(recordPath(stateDirectory), `${JSON.stringify({ version: 1, k3s })}\n`)
}

const recordPath = (stateDirectory: string): string => join(stateDirectory, 'default-version.json')
