/** Tracks the files that this node keeps in the content store and shares with other nodes. */
import type { ArtefactStore } from './fetch.ts'

export class SharedFiles {
  readonly #store: ArtefactStore | null
  readonly #count: (counter: string) => void
  readonly #offeredChecksums = new Set<string>()
  #keptChecksums: readonly string[] | null = null

  constructor(store: ArtefactStore | null, count: (counter: string) => void) {
    this.#store = store
    this.#count = count
  }

  /** Keeps the files with these checksums in the content store, and deletes all other files. */
  keep(sha256s: readonly string[]): void {
    if (this.#store === null || sha256s.join() === this.#keptChecksums?.join()) return
    this.#keptChecksums = sha256s

    // Unmark the files that are about to be deleted as shared, so that a later `offer` call does not skip them.
    for (const sha256 of this.#offeredChecksums) {
      if (!sha256s.includes(sha256)) this.#offeredChecksums.delete(sha256)
    }
    void this.#store.keep(sha256s).catch(() => this.#count('content.not-cleared'))
  }

  /** Makes local files, such as k0s' CA certificate on a server, available for other machines to download. */
  async offer(files: readonly { readonly sha256: string; readonly path: string }[]): Promise<void> {
    if (this.#store === null) return
    for (const { sha256, path } of files) {
      if (this.#offeredChecksums.has(sha256)) continue
      await this.#store.offer(sha256, path)
      this.#offeredChecksums.add(sha256)
    }
  }
}
