/** Stores core state that needs its own files, because earlier releases reject a state file with an unknown key. */
import { join } from 'node:path'
import type { ZodType } from 'zod'
import { hardwareIdsSchema } from '../../core/membership/hardware-ids.ts'
import { savedDowntimeSchema } from '../../core/membership/state.ts'
import { reachedMembersSchema } from '../../core/os/state.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import { toStoreError } from './store-errors.ts'

interface AuxiliaryFile<T> {
  /** Returns null if the file is missing or damaged. */
  read(directory: string): T | null
  save(directory: string, value: T): Promise<void>
}

const auxiliaryFile = <T>(name: string, schema: ZodType<T>): AuxiliaryFile<T> => ({
  read: (directory) => readJsonFile(join(directory, name), schema),
  async save(directory, value) {
    const path = join(directory, name)
    try {
      await writeDurably(path, JSON.stringify(value))
    } catch (error) {
      throw toStoreError(error, `cannot write ${path}`)
    }
  },
})

/** How long other nodes had been unreachable when this daemon last ran (core/membership/downtime.ts). */
export const DOWNTIME_FILE = auxiliaryFile('silence.json', savedDowntimeSchema)
/** The machine that created the state, below format level 16. Without these IDs, the check for a moved disk is skipped. */
export const HARDWARE_IDS_FILE = auxiliaryFile('machine.json', hardwareIdsSchema)
/** Which members an only server reached before it booted a new OS image (core/os/reached-members.ts). */
export const REACHED_MEMBERS_FILE = auxiliaryFile('reached-members.json', reachedMembersSchema)
