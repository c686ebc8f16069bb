/**
 * Stores the hardware IDs of the machine that created the state (core/membership/hardware-ids.ts). From format level 16
 * on, the IDs are part of the state file.
 */
import { join } from 'node:path'
import { type HardwareIds, hardwareIdsSchema } from '../../core/membership/hardware-ids.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'

const FILE = 'machine.json'

/**
 * Returns the stored hardware IDs, or null if the file is missing or damaged. Null skips the check for a moved disk.
 */
export function readHardwareIds(directory: string): HardwareIds | null {
  return readJsonFile(join(directory, FILE), hardwareIdsSchema)
}

export const keepSigns = (directory: string, ids: HardwareIds): Promise<void> =>
  writeDurably(join(directory, FILE), JSON.stringify(ids))
