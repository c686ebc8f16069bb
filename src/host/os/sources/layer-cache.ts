/**
 * Keeps the layers of the last image that this machine has pulled for each architecture. The layers are in the content
 * store, because the next upgrade may be converted by another member.
 */
import { existsSync } from 'node:fs'
import { link, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import { freeBytes } from '../../base/files/free-space.ts'
import { readJsonFile } from '../../base/files/json.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { Content } from '../../downloads/content.ts'
import { hexDigestOf, type OciDescriptor, totalLayerBytes } from '../images/oci.ts'
import type { ImagePeers } from './image-peers.ts'

/** An image's layers are not kept if they would take more than this share of the free disk space. */
const FREE_SPACE_SHARE = 0.25

const layersByArchitectureSchema = z.record(z.string(), z.array(z.string()))
type LayersByArchitecture = z.infer<typeof layersByArchitectureSchema>

interface LayerCacheOptions extends Pick<ImagePeers, 'fetch'> {
  /** The file that lists the cached layers. */
  readonly path: string
  readonly content: Pick<Content, 'adoptLocal'>
  /** Protects these layers from garbage collection, and deletes the others. */
  keep(sha256s: readonly string[]): Promise<void>
  readonly log: WriteLog
}

export class LayerCache {
  readonly #options: LayerCacheOptions
  #layers: LayersByArchitecture

  constructor(options: LayerCacheOptions) {
    this.#options = options
    this.#layers = readJsonFile(options.path, layersByArchitectureSchema) ?? {}
    void options.keep(Object.values(this.#layers).flat())
  }

  /** Fetches the layers that any member has, and hard-links them into the download directory. */
  async restore(layers: readonly OciDescriptor[], directory: string, signal: AbortSignal): Promise<void> {
    await mkdir(directory, { recursive: true, mode: 0o700 })
    for (const layer of layers) {
      const path = join(directory, hexDigestOf(layer))
      if (existsSync(path)) continue
      const storedPath = await this.#options.fetch(hexDigestOf(layer), layer.size, signal)
      if (storedPath !== null) await link(storedPath, path).catch(this.#warn)
    }
  }

  /** Replaces the cached layers of an architecture with those in the download directory. */
  async save(layers: readonly OciDescriptor[], directory: string, architecture: string): Promise<void> {
    try {
      const fits = totalLayerBytes(layers) <= FREE_SPACE_SHARE * (await freeBytes(directory))
      const digests = fits ? layers.map(hexDigestOf) : []
      await this.#setLayers({ ...this.#layers, [architecture]: digests })
      for (const digest of digests) await this.#options.content.adoptLocal(join(directory, digest), 0)
    } catch (error) {
      this.#warn(error)
    }
  }

  clear(): Promise<void> {
    return this.#setLayers({}).catch(this.#warn)
  }

  async #setLayers(layers: LayersByArchitecture): Promise<void> {
    this.#layers = layers
    await this.#options.keep(Object.values(layers).flat())
    await writeDurably(this.#options.path, `${JSON.stringify(layers)}\n`)
  }

  /** An upgrade does not fail because of the cache. */
  readonly #warn = (error: unknown): void =>
    this.#options.log('warn', 'slots.layers-not-cached', { message: errorText(error) })
}
