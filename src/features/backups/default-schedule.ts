/**
 * Records whether a cluster without a configured backup schedule gets daily backups. Clusters formed by older releases
 * do not. The flag cannot be stored in the plan, because older members reject unknown fields. Instead, each server
 * stores the flag in a file, and a new server copies it from the other servers.
 */

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { BackupSchedule } from '../../core/plan/backup.ts'
import { makeDirectoryDurably, writeDurably } from '../../host/base/files/durable-file.ts'
import { readTextOrNull } from '../../host/base/files/read.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'

/** The default schedule, which equals `every: 24h`. */
export const DAILY_SCHEDULE: BackupSchedule = { everyMs: 86_400_000, atMs: 0 }

/**
 * The content of the marker file for the default backup schedule. `daily` enables daily backups. `new` marks a fresh
 * installation, and becomes `daily` if this machine bootstraps a cluster.
 */
type Marker = 'new' | 'daily'

export class DefaultSchedule {
  readonly #directory: string
  readonly #path: string
  #marker: Marker | null
  /** Serialises the writes, so that the last value ends up on disk. */
  readonly #writes = new SerialQueue()

  constructor(directory: string, isNew: boolean) {
    this.#directory = directory
    this.#path = join(directory, 'habit')
    this.#marker = isNew ? 'new' : readMarker(this.#path)
    if (isNew) void this.#save('new').catch(() => undefined)
  }

  get isDaily(): boolean {
    return this.#marker === 'daily'
  }

  async onClusterJoined(isBootstrapMember: boolean): Promise<void> {
    if (this.#marker === 'new') await this.#save(isBootstrapMember ? 'daily' : null)
  }

  async enableDaily(): Promise<void> {
    if (!this.isDaily) await this.#save('daily')
  }

  async #save(marker: Marker | null): Promise<void> {
    await this.#writes.run(() => this.#write(marker))
  }

  async #write(marker: Marker | null): Promise<void> {
    await makeDirectoryDurably(this.#directory)
    await (marker === null ? rm(this.#path, { force: true }) : writeDurably(this.#path, marker))
    this.#marker = marker
  }
}

function readMarker(path: string): Marker | null {
  const text = readTextOrNull(path)
  return text === 'new' || text === 'daily' ? text : null
}
