/**
 * Reserves disk space during a trial: a bad image may fill the disk that it shares with the next system, and
 * muster, unable to write, would be silent.
 */
import { randomBytes } from 'node:crypto'
import { open, rm } from 'node:fs/promises'
import type { SlotStatus } from '../slot-engine.ts'

/** Until a person has looked, Kubernetes writes too. */
export const RESERVE_BYTES = 32 * 1024 * 1024
const CHUNK_BYTES = 1024 * 1024

export class DiskReserve {
  readonly #path: string
  readonly #bytes: number
  #isKept: boolean | null = null

  constructor(path: string, bytes: number) {
    this.#path = path
    this.#bytes = bytes
  }

  /** From arming until no trial is left. Never throws. */
  async follow({ trial }: Pick<SlotStatus, 'trial'>, isLeaving: boolean): Promise<void> {
    const isWanted = trial !== null || isLeaving
    if (isWanted === this.#isKept) return
    this.#isKept = isWanted
    if (!isWanted) await this.#free()
    // A running trial may need all the space.
    else if (trial?.isBooted === false) await this.#take().catch(() => this.#free())
  }

  async #take(): Promise<void> {
    const file = await open(this.#path, 'w', 0o600)
    try {
      // Zeros take no space on a compressing file system.
      const chunk = randomBytes(Math.min(this.#bytes, CHUNK_BYTES))
      for (let at = 0; at < this.#bytes; at += chunk.length) await file.write(chunk)
      await file.sync()
    } finally {
      await file.close()
    }
  }

  #free(): Promise<void> {
    return rm(this.#path, { force: true }).catch(() => undefined)
  }
}
