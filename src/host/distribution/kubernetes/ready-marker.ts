/** Records whether k3s or k0s has been ready since it started. A file in /run keeps that across a restart of muster. */
import { existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { writeIfChanged } from './managed-files.ts'

export class ReadyMarker {
  readonly #path: string
  #isSet: boolean

  constructor(runDirectory: string) {
    this.#path = join(runDirectory, 'was-ready')
    this.#isSet = existsSync(this.#path)
  }

  get isSet(): boolean {
    return this.#isSet
  }

  async set(): Promise<void> {
    if (this.#isSet) return
    this.#isSet = true
    // The file matters only after a restart of muster, so a full /run must not make a ready node fail its poll.
    await writeIfChanged(this.#path, '').catch(() => undefined)
  }

  clear(): void {
    this.#isSet = false
    rmSync(this.#path, { force: true })
  }
}
