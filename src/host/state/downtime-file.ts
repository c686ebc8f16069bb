/**
 * Stores how long other nodes had been unreachable when this daemon last ran (core/membership/downtime.ts). The
 * durations have their own file because earlier releases reject a state file with an unknown key.
 */
import { join } from 'node:path'
import { type SavedDowntime, savedDowntimeSchema } from '../../core/membership/state.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'

const FILE = 'silence.json'

/** Returns how long each node had been unreachable, or null if the file is missing or damaged. */
export function readDowntime(directory: string): SavedDowntime | null {
  return readJsonFile(join(directory, FILE), savedDowntimeSchema)
}

export const saveDowntime = (directory: string, downtime: SavedDowntime): Promise<void> =>
  writeDurably(join(directory, FILE), JSON.stringify(downtime))
