/** Stores a server's copy of the placements on its own disk, one file for each claim, where no restore changes them. */

import { createHash } from 'node:crypto'
import { existsSync, readdirSync, statSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { makeDirectoryDurably, writeDurably } from '../../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../../host/base/files/json.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import { isNewer, type Placement, placementSchema } from '../core/placement.ts'
import type { PlacementStore } from './replicas.ts'

/** The number of deleted claims that are remembered. The oldest are forgotten first. */
export const DELETED_CLAIMS_MAX = 256

const fileNameOf = ({ cluster, claim }: Pick<Placement, 'cluster' | 'claim'>): string =>
  `${createHash('sha256').update(`${cluster} ${claim}`).digest('hex').slice(0, 32)}.json`

export class PlacementFiles implements PlacementStore {
  readonly #directory: string
  /** The placements by file name, in the order in which they were written. */
  readonly #placements = new Map<string, Placement>()
  readonly #writes = new SerialQueue()

  constructor(directory: string) {
    this.#directory = directory

    const writtenAt = (name: string): number => statSync(join(directory, name)).mtimeMs
    const names = existsSync(directory) ? readdirSync(directory).filter((name) => name.endsWith('.json')) : []
    for (const name of names.sort((a, b) => writtenAt(a) - writtenAt(b))) {
      // An unreadable file counts as missing. The other servers and Kubernetes have the placement too.
      const placement = readJsonFile(join(directory, name), placementSchema)
      if (placement !== null) this.#placements.set(name, placement)
    }
  }

  all(): readonly Placement[] {
    return [...this.#placements.values()]
  }

  merge(placement: Placement): Promise<void> {
    return this.#writes.run(async () => {
      const name = fileNameOf(placement)
      if (!isNewer(placement, this.#placements.get(name) ?? null)) return

      await makeDirectoryDurably(this.#directory)
      await writeDurably(join(this.#directory, name), JSON.stringify(placement))
      this.#placements.delete(name)
      this.#placements.set(name, placement)

      const deleted = [...this.#placements].filter(([, { isDeleted }]) => isDeleted)
      for (const [forgotten] of deleted.slice(0, -DELETED_CLAIMS_MAX)) {
        await rm(join(this.#directory, forgotten), { force: true })
        this.#placements.delete(forgotten)
      }
    })
  }
}
