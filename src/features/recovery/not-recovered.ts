/** Remembers what a recovery cannot restore, so that a repeated `muster snapshot recover` can still list it. */
import { join } from 'node:path'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../host/base/files/json.ts'
import { missingSchema } from './api.ts'
import type { UnrestoredItem } from './core/merge-settings.ts'

const UNKNOWN_SETUP: UnrestoredItem = {
  what: 'possibly some settings, keys or images',
  why: 'only the server on which `muster snapshot recover` began the restore knows which were skipped; run the command there',
}

export class NotRecovered {
  /** The list of each previewed backup, by backup ID. It stays in memory, because a preview must not write state. */
  readonly previews = new Map<string, readonly UnrestoredItem[]>()
  readonly #path: string

  constructor(stateDirectory: string) {
    this.#path = join(stateDirectory, 'backups', 'not-recovered.json')
  }

  /** Returns the list of the last recovery that was begun. */
  read(): UnrestoredItem[] {
    return readJsonFile(this.#path, missingSchema) ?? [UNKNOWN_SETUP]
  }

  /** Saves the list of a previewed backup once the cluster has agreed to restore that backup. */
  async recordRestore(backup: string): Promise<void> {
    const missing = this.previews.get(backup)
    if (missing !== undefined) await writeDurably(this.#path, JSON.stringify(missing))
  }
}
