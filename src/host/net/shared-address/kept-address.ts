/** A cluster's only server keeps the shared address while no daemon runs, and notes that in a file. */
import { readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { writeDurably } from '../../base/files/durable-file.ts'
import { removeAddress } from './network-interface.ts'

const keptSchema = z.strictObject({ address: z.string(), card: z.string() })
export type PlacedAddress = Readonly<z.infer<typeof keptSchema>>

/** Takes that address off its card. @returns the address, or null */
export async function removeKeptAddress(stateDirectory: string): Promise<string | null> {
  const kept = keptFile(stateDirectory).read()
  if (kept !== null) await removeAddress(kept.address, kept.card)
  return kept?.address ?? null
}

/** Remembers an address that never expires, for the next run to remove. */
export function keptFile(directory: string) {
  const path = join(directory, 'address.json')
  const read = (): PlacedAddress | null => {
    try {
      return keptSchema.parse(JSON.parse(readFileSync(path, 'utf8')))
    } catch {
      return null
    }
  }
  let known = read()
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
