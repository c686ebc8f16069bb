/**
 * Records the virtual IP and its network interface on disk. In a single-server cluster the virtual IP never expires, so
 * muster needs this record to remove the address after the daemon has stopped.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { writeDurably } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { removeAddress } from './network-interface.ts'

/** The stored record. `card` is the name of the network interface. */
const recordSchema = z.strictObject({ address: z.string(), card: z.string() })
/** A virtual IP, and the name of the network interface (`card`) to which it is assigned. */
export type AssignedAddress = Readonly<z.infer<typeof recordSchema>>

/** Removes the recorded virtual IP from its interface. Returns the address, or null if none is recorded. */
export async function removeRecordedAddress(stateDirectory: string): Promise<string | null> {
  const recorded = openAddressRecord(stateDirectory).read()
  if (recorded !== null) await removeAddress(recorded.address, recorded.card)
  return recorded?.address ?? null
}

/** Reads and writes address.json, which records a permanently assigned virtual IP so that it can be removed later. */
export function openAddressRecord(directory: string) {
  const path = join(directory, 'address.json')
  let recorded: AssignedAddress | null = readJsonFile(path, recordSchema)
  return {
    read: () => recorded,
    /** Writes the record to disk durably, unless it is unchanged. */
    note: async (assigned: AssignedAddress): Promise<void> => {
      if (isDeepStrictEqual(recorded, assigned)) return
      await writeDurably(path, JSON.stringify(assigned))
      recorded = assigned
    },
    /** Deletes the record from disk. */
    forget: async (): Promise<void> => {
      if (recorded === null) return
      await rm(path, { force: true })
      recorded = null
    },
  }
}
