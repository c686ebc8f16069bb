/**
 * Stores the format levels of the machines that bootstrap the cluster (core/consensus/level.ts). The levels have their
 * own file because earlier releases reject a state file with an unknown key.
 */
import { join } from 'node:path'
import { type BootstrapLevels, bootstrapLevelsSchema } from '../../core/consensus/state.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import { storeErrorOf } from './store-errors.ts'

const FILE = 'founder-levels.json'

/** Returns the stored format levels, or none if the file is missing or damaged. */
export function readBootstrapLevels(directory: string): BootstrapLevels {
  return readJsonFile(join(directory, FILE), bootstrapLevelsSchema) ?? []
}

export async function saveBootstrapLevels(directory: string, levels: BootstrapLevels): Promise<void> {
  const path = join(directory, FILE)
  try {
    await writeDurably(path, JSON.stringify(levels))
  } catch (error) {
    throw storeErrorOf(error, `cannot write ${path}`)
  }
}
