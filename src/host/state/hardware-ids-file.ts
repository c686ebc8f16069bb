/**
 * Identifies the machine that created the state (core/membership/hardware-ids.ts). From format level 16
 * on they are in the state itself.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type HardwareIds, hardwareIdsSchema } from '../../core/membership/hardware-ids.ts'
import { writeDurably } from '../base/files/durable-file.ts'

const FILE = 'machine.json'

/** Null if missing or damaged: no check. */
export function readKnownSigns(directory: string): HardwareIds | null {
  try {
    return hardwareIdsSchema.parse(JSON.parse(readFileSync(join(directory, FILE), 'utf8')))
  } catch {
    return null
  }
}

export const keepSigns = (directory: string, signs: HardwareIds): Promise<void> =>
  writeDurably(join(directory, FILE), JSON.stringify(signs))
