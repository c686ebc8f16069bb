/**
 * Stores how long other nodes had been unreachable when this daemon last ran (core/membership/silence.ts). The
 * durations have their own file because earlier releases reject a state file with an unknown key.
 */
import { join } from 'node:path'
import { type KeptSilence, keptSilenceSchema } from '../../core/membership/silence.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'

const FILE = 'silence.json'

/** Returns how long each node had been unreachable, or null if the file is missing or damaged. */
export function readSilence(directory: string): KeptSilence | null {
  return readJsonFile(join(directory, FILE), keptSilenceSchema)
}

export const keepSilence = (directory: string, silence: KeptSilence): Promise<void> =>
  writeDurably(join(directory, FILE), JSON.stringify(silence))
