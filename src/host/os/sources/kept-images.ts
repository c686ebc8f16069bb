/**
 * Tracks the OS images that this machine keeps for its peers: the images of the current rollout, and images prepared on
 * this machine, which cannot be downloaded from any URL.
 */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { writeDurably } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'

const OFFERED_MAX = 16
/** How many recently prepared upgrades keep their images on disk: the latest upgrade, and one more for a retry. */
const KEPT_OFFERS_MAX = 2

const keptSchema = z.strictObject({
  offered: z.array(z.string().max(256)).max(OFFERED_MAX),
  /** The images of the current rollout. */
  ordered: z.array(z.string().max(256)).max(64),
})

export class KeptImages {
  readonly #path: string
  readonly #keep: (sha256s: readonly string[]) => void
  #keptImages: z.infer<typeof keptSchema>

  constructor(path: string, keep: (sha256s: readonly string[]) => void) {
    this.#path = path
    this.#keep = keep
    // If the file that lists the OS images to keep is unreadable, start with an empty list. A rollout in progress adds
    // its images to the list again.
    this.#keptImages = readJsonFile(path, keptSchema) ?? { offered: [], ordered: [] }
    this.#notify()
  }

  async addOfferedImages(digests: readonly string[]): Promise<void> {
    const offered = [...this.#keptImages.offered.filter((digest) => !digests.includes(digest)), ...digests]
    await this.#update({
      ...this.#keptImages,
      offered: offered.slice(-Math.min(OFFERED_MAX, KEPT_OFFERS_MAX * digests.length)),
    })
  }

  async setRolloutImages(digests: readonly string[]): Promise<void> {
    await this.#update({ ...this.#keptImages, ordered: [...digests] })
  }

  async #update(keptImages: z.infer<typeof keptSchema>): Promise<void> {
    if (isDeepStrictEqual(keptImages, this.#keptImages)) return
    this.#keptImages = keptImages
    // Notify first, because a full disk fails the write, and releasing the older images is what frees space.
    this.#notify()
    await writeDurably(this.#path, `${JSON.stringify(keptImages)}\n`)
  }

  #notify(): void {
    this.#keep([...this.#keptImages.offered, ...this.#keptImages.ordered])
  }
}
