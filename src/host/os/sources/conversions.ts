/** Remembers which file system image was made from which container image. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import {
  type ContainerIdentity,
  type Conversion,
  conversionSchema,
  listConversions,
  withConversions,
} from '../../../core/os/conversions.ts'
import { type FailedImage, failedImageText, retryHint } from '../../../core/os/repeated-upgrade.ts'
import { writeDurablySync } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { SlotError } from '../slot-engine.ts'
import type { ImagePeers } from './image-peers.ts'

export interface ConvertedImage extends Omit<Conversion, 'container'> {
  /** Null if no member stores the file any more, but all members run the image. */
  readonly path: string | null
}

export class FailedImageError extends SlotError {
  constructor(failure: FailedImage) {
    super('MUSTER_E_SLOT_IMAGE', failedImageText(failure), retryHint('add --retry'))
  }
}

export class Conversions {
  readonly #path: string
  readonly #peers: ImagePeers
  #conversions: readonly Conversion[]

  /** @param installed the conversion from which this machine's disk was made */
  constructor(path: string, peers: ImagePeers, installed: Conversion | null = null) {
    this.#path = path
    this.#peers = peers
    this.#conversions =
      readJsonFile(path, z.array(conversionSchema)) ?? (installed === null ? [] : [installed])
  }

  get known(): readonly Conversion[] {
    return this.#conversions
  }

  remember(conversions: readonly Conversion[]): void {
    const merged = withConversions(this.#conversions, conversions)
    if (isDeepStrictEqual(merged, this.#conversions)) return
    writeDurablySync(this.#path, `${JSON.stringify(merged)}\n`)
    this.#conversions = merged
  }

  /** Copies the servers' records of these images, so that the records outlast the server that made them. */
  async copyRecordsOf(digests: readonly string[]): Promise<void> {
    this.remember((await this.#peers.conversions()).filter(({ digest }) => digests.includes(digest)))
  }

  /**
   * Returns an earlier result for a container image, or null if the image must be converted. The result may have
   * failed before, which the caller recognises by its digest, as for any other image.
   * @throws FailedImageError if a new conversion would give a failed image another digest
   */
  async find(
    container: ContainerIdentity,
    isRetry: boolean,
    signal: AbortSignal,
  ): Promise<ConvertedImage | null> {
    const [serverConversions, cluster] = await Promise.all([this.#peers.conversions(), this.#peers.images()])
    const { booted, failed } = cluster
    const conversions = listConversions(container, [...this.#conversions, ...serverConversions], cluster)
    this.remember(conversions)

    for (const { digest, size, version } of conversions) {
      const path = await this.#peers.fetch(digest, size, signal)
      const runsEverywhere = booted.length > 0 && booted.every((bootedDigest) => bootedDigest === digest)
      if (path !== null || runsEverywhere) return { digest, size, version, path }

      const failure = failed.find((image) => image.digest === digest)
      if (failure !== undefined && !isRetry) throw new FailedImageError(failure)
    }
    return null
  }
}
