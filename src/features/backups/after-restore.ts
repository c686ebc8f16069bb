/** Saves a backup right after a restore. A file remembers that the backup is due, in case the power fails first. */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import type { Digest } from '../../core/base/ids.ts'
import { digestSchema } from '../../core/base/record.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../host/base/files/json.ts'
import { generateBackupName } from './backup-names.ts'
import type { BackupSaver } from './save-backup.ts'
import type { BackupOptions } from './types.ts'

/**
 * A datastore restore that this server has requested. `index` is the plan's version number at the time of the request,
 * which tells this restore apart from earlier restores in the plan's history.
 */
const requestSchema = z.object({ backup: digestSchema, index: z.number() })
const RETRY_DELAY_MS = 60_000

export class BackupAfterRestore {
  readonly #options: BackupOptions
  readonly #saver: BackupSaver
  readonly #path: string
  #request: z.infer<typeof requestSchema> | null
  #retryAt = Number.NEGATIVE_INFINITY

  constructor(options: BackupOptions, saver: BackupSaver) {
    this.#options = options
    this.#saver = saver
    this.#path = join(options.directory, 'restore.json')
    this.#request = readJsonFile(this.#path, requestSchema)
  }

  async recordRequest(backup: Digest, index: number): Promise<void> {
    this.#request = { backup, index }
    await writeDurably(this.#path, JSON.stringify(this.#request))
  }

  get isDue(): boolean {
    if (this.#request === null) return false
    const { lastRestore, self } = this.#options.cluster() ?? {}
    return (
      lastRestore?.state === 'done' &&
      lastRestore.node === self?.id &&
      lastRestore.index > this.#request.index
    )
  }

  async reconcile(): Promise<void> {
    const { clock, cluster } = this.#options
    const request = this.#request
    if (request === null || !this.isDue || !cluster()?.isReady || clock.monotonic() < this.#retryAt) return

    this.#retryAt = clock.monotonic() + RETRY_DELAY_MS
    await this.#saver.save(generateBackupName('after-restore', clock.now()), request.backup)
    this.#retryAt = Number.NEGATIVE_INFINITY

    if (this.#request !== request) return
    this.#request = null
    await rm(this.#path, { force: true })
  }
}
