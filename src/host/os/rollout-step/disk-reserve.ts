/**
 * Reserves disk space during a trial boot. A bad image may fill the data partition, and without free space muster could
 * not write its state or report the failure after the rollback.
 */
import { randomBytes } from 'node:crypto'
import { open, rm } from 'node:fs/promises'
import type { SlotStatus } from '../slot-engine.ts'

/**
 * The disk space reserved during a trial boot. If the disk fills up, this space is released, and must be enough for the
 * writes of both muster and Kubernetes until an operator frees more.
 */
export const RESERVE_BYTES = 32 * 1024 * 1024
const CHUNK_BYTES = 1024 * 1024

export class DiskReserve {
  readonly #path: string
  readonly #bytes: number
  #isReserved: boolean | null = null

  constructor(path: string, bytes: number) {
    this.#path = path
    this.#bytes = bytes
  }

  /** Reserves disk space before a new OS image boots, and frees it after confirmation or rollback. Never throws. */
  async follow({ trial }: Pick<SlotStatus, 'trial'>, isLeaving: boolean): Promise<void> {
    const isDesired = trial !== null || isLeaving
    if (isDesired === this.#isReserved) return

    this.#isReserved = isDesired
    if (!isDesired) await this.#free()
    // Reserve disk space only before the reboot into the new OS image. Afterwards, a faulty image may already be
    // filling the disk, and the reservation could take the last free space.
    else if (trial?.isBooted === false) await this.#allocate().catch(() => this.#free())
  }

  async #allocate(): Promise<void> {
    await using file = await open(this.#path, 'w', 0o600)
    // Fill the reserve file with random data, because zeros would take no space on a compressing file system.
    const chunk = randomBytes(Math.min(this.#bytes, CHUNK_BYTES))
    for (let offset = 0; offset < this.#bytes; offset += chunk.length) await file.write(chunk)
    await file.sync()
  }

  #free(): Promise<void> {
    return rm(this.#path, { force: true }).catch(() => undefined)
  }
}
