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

const keptSchema = z.strictObject({ address: z.string(), card: z.string() })
export type PlacedAddress = Readonly<z.infer<typeof keptSchema>>

/** Removes the recorded virtual IP from its interface. Returns the address, or null if none is recorded. */
export async function removeKeptAddress(stateDirectory: string): Promise<string | null> {
  const kept = keptFile(stateDirectory).read()
  if (kept !== null) await removeAddress(kept.address, kept.card)
  return kept?.address ?? null
}

/** Reads and writes address.json, which records a permanently assigned virtual IP so that it can be removed later. */
export function keptFile(directory: string) {
  const path = join(directory, 'address.json')
  let known: PlacedAddress | null = readJsonFile(path, keptSchema)
  return {
    read: () => known,
    note: async (next: PlacedAddress): Promise<void> => {
      if (isDeepStrictEqual(known, next)) return
      await writeDurably(path, JSON.stringify(next))
      known = next
    },
    forget: async (): Promise<void> => {
      if (known === null) return
      await rm(path, { force: true })
      known = null
    },
  }
}
