/**
 * Notes which k3s a machine without its own runs while the settings name no version. It is what the machine
 * "came with": a later muster does not change it, and the rollback of an upgrade returns to it.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { makeDirectoryDurably, writeDurably } from '../../../base/files/durable-file.ts'

const noteSchema = z.object({ version: z.literal(1), k3s: z.string().max(128) })

export function readDefaultVersion(state: string): string | null {
  try {
    return noteSchema.parse(JSON.parse(readFileSync(pathIn(state), 'utf8'))).k3s
  } catch {
    return null
  }
}

export async function writeDefaultVersion(state: string, k3s: string): Promise<void> {
  if (readDefaultVersion(state) === k3s) return
  await makeDirectoryDurably(state)
  await writeDurably(pathIn(state), `${JSON.stringify({ version: 1, k3s })}\n`)
}

const pathIn = (state: string): string => join(state, 'default-version.json')
