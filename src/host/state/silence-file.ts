/**
 * How long other nodes had been silent when this daemon last ran (core/membership/silence.ts). A separate
 * file for the reason in hardware-ids-file.ts.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type KeptSilence, keptSilenceSchema } from '../../core/membership/silence.ts'
import { writeDurably } from '../base/files/durable-file.ts'

const FILE = 'silence.json'

/** Null if missing or damaged: counts start again. */
export function readSilence(directory: string): KeptSilence | null {
  try {
    return keptSilenceSchema.parse(JSON.parse(readFileSync(join(directory, FILE), 'utf8')))
  } catch {
    return null
  }
}

export const keepSilence = (directory: string, silence: KeptSilence): Promise<void> =>
  writeDurably(join(directory, FILE), JSON.stringify(silence))
