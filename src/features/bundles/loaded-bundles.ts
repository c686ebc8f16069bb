/**
 * Imports the files of offline bundles into this machine's content store, from which other machines download them. The
 * last two bundles are retained, because a file may be needed long after the import.
 */
import { join } from 'node:path'
import * as z from 'zod'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../host/base/files/json.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { EtcdArchives } from '../../host/distribution/etcd/release.ts'
import { hostArchitecture } from '../../host/distribution/kubernetes/binary/elf.ts'
import type { Content } from '../../host/downloads/content.ts'
import type { LogAndCount } from '../../host/downloads/download-options.ts'
import { ContentError } from '../../host/downloads/errors.ts'
import { assertFreeSpace } from '../../host/downloads/store.ts'
import { findIncompatibility } from './compatibility.ts'
import {
  type BundleAnswer,
  type BundledFile,
  type BundleFileAnswer,
  type BundleFileRequest,
  type BundleManifest,
  listBundledFiles,
  manifestSchema,
} from './manifest.ts'
import { readBundle } from './read.ts'

const RETAINED_BUNDLES_MAX = 2

const retainedSchema = z.array(manifestSchema).max(RETAINED_BUNDLES_MAX)

export interface BundlesOptions extends Pick<LogAndCount, 'log'> {
  readonly stateDirectory: string
  readonly content: Pick<Content, 'storeStream' | 'keep' | 'find' | 'ensure'>
  readonly configuredSettings: ClusterSettings
  readonly etcd: EtcdArchives
  plannedSettings(): ClusterSettings | null
  readonly requireSpace?: typeof assertFreeSpace
}

export interface Bundles {
  /** Verifies a bundle and stores its files, which can take minutes. */
  load(path: string, signal: AbortSignal): Promise<BundleAnswer>
  /** Fetches a file from a bundle that was loaded on any machine. */
  get(request: BundleFileRequest, signal: AbortSignal): Promise<BundleFileAnswer>
  /** Finds an OS image by name in this machine's bundles, newest first. */
  system(name: string): Promise<{ readonly file: BundledFile; readonly path: string } | null>
  /** Lists the k3s binaries in this machine's bundles, newest first. */
  k3s(): (Pick<BundledFile, 'arch' | 'sha256'> & { readonly version: string })[]
}

export const startBundles = (options: BundlesOptions): Bundles => new LoadedBundles(options)

class LoadedBundles implements Bundles {
  readonly #options: BundlesOptions
  readonly #statePath: string
  /** Bundles are loaded one at a time. Concurrent loads could each pass the free space check, and together fill the disk. */
  readonly #loads = new SerialQueue()
  /**
   * The files requested with `muster bundle fetch`. They are exempt from garbage collection until the daemon stops, so
   * that the CLI can copy them out of the content store.
   */
  readonly #fetchedChecksums = new Set<string>()
  /** The loaded bundles whose files are retained, oldest first. */
  #retained: readonly BundleManifest[]
  /** The bundle that is being loaded. Its files must not be garbage-collected in the meantime. */
  #loading: BundleManifest | null = null

  constructor(options: BundlesOptions) {
    this.#options = options
    this.#statePath = join(options.stateDirectory, 'bundles.json')
    this.#retained = readJsonFile(this.#statePath, retainedSchema) ?? []
    void this.#retainFiles(this.#retained)
  }

  readonly load: Bundles['load'] = (path, signal) => this.#loads.run(() => this.#load(path, signal))

  readonly get: Bundles['get'] = async ({ name, sha256 }, signal) => {
    const bundledFiles = this.#retained.toReversed().flatMap(listBundledFiles)
    const checksum = sha256 ?? bundledFiles.find((file) => file.name === name)?.sha256
    if (checksum === undefined) {
      const message = `no bundle loaded on this machine contains ${name}`
      return { ok: false, message, hint: NOT_LOADED_HINT }
    }

    this.#fetchedChecksums.add(checksum)
    await this.#retainFiles(this.#retained)

    const abort = new AbortController()
    try {
      const path = await this.#options.content.ensure(
        { sha256: checksum, size: null, url: null, name: name.slice(0, 128) },
        {
          signal: AbortSignal.any([signal, abort.signal]),
          progress: ({ problem }) => problem && abort.abort(problem),
        },
      )
      return { ok: true, path }
    } catch (error) {
      signal.throwIfAborted()
      if (!(error instanceof ContentError)) throw error
      return { ok: false, message: error.message, hint: error.hint }
    }
  }

  readonly k3s: Bundles['k3s'] = () =>
    this.#retained.toReversed().flatMap(({ distribution: { kind, version }, files }) => {
      if (kind !== 'k3s' || version === null) return []
      const binaries = files.filter(({ what }) => what === 'program')
      return binaries.map(({ arch, sha256 }) => ({ version, arch, sha256 }))
    })

  readonly system: Bundles['system'] = async (name) => {
    for (const { files } of this.#retained.toReversed()) {
      const file = files.find(
        (candidate) => candidate.name === name && ['os', 'container'].includes(candidate.what),
      )
      const path = file === undefined ? null : await this.#options.content.find(file.sha256)
      if (file !== undefined && path !== null) return { file, path }
    }
    return null
  }

  async #load(path: string, signal: AbortSignal): Promise<BundleAnswer> {
    const { content, log } = this.#options
    try {
      const bundle = await readBundle(path, {
        begin: (manifest) => this.#prepareLoad(path, manifest),
        storeFile: (file, chunks) => content.storeStream(file, chunks, signal),
      })

      const nextRetained = this.#retainedWith(bundle)
      await writeDurably(this.#statePath, `${JSON.stringify(nextRetained)}\n`)
      this.#retained = nextRetained
      log('info', 'bundles.loaded', { path, files: listBundledFiles(bundle).length })
      return { ok: true, bundle }
    } catch (error) {
      signal.throwIfAborted()
      if (!(error instanceof ContentError)) throw error

      log('warn', 'bundles.refused', { path, message: error.message })
      return { ok: false, message: error.message, hint: error.hint }
    } finally {
      this.#loading = null
      await this.#retainFiles(this.#retained)
    }
  }

  /** Checks that the bundle suits this machine and fits on its disk, before any of its files is stored. */
  async #prepareLoad(path: string, manifest: BundleManifest): Promise<void> {
    const { stateDirectory, content, requireSpace = assertFreeSpace } = this.#options
    this.#requireCompatible(path, manifest)

    this.#loading = manifest
    await this.#retainFiles(this.#retained)

    let newBytes = 0
    for (const { sha256, size } of listBundledFiles(manifest)) {
      if ((await content.find(sha256)) === null) newBytes += size
    }
    const nextRetained = this.#retainedWith(manifest)
    const reclaimableBytes = bytesWithout(this.#retained, nextRetained)

    // If the new bundle does not fit on the disk, delete the oldest bundle first, if that frees enough space.
    await requireSpace(stateDirectory, newBytes - reclaimableBytes, path)
    await requireSpace(stateDirectory, newBytes, path).catch(() => this.#retainFiles(nextRetained))
    await requireSpace(stateDirectory, newBytes, path)
  }

  #requireCompatible(path: string, manifest: BundleManifest): void {
    const { configuredSettings, etcd, plannedSettings } = this.#options
    const settings = plannedSettings()
    const incompatibility = findIncompatibility(manifest, {
      settings: settings ?? configuredSettings,
      etcd,
      isFormed: settings !== null,
      arch: hostArchitecture(),
    })
    if (incompatibility === null) return

    const message = `${path} is not compatible with this machine: ${incompatibility.message}`
    throw new ContentError('MUSTER_E_CONTENT_FILE', message, incompatibility.hint)
  }

  /** Returns the bundles that are retained once `bundle` has been loaded. */
  #retainedWith(bundle: BundleManifest): BundleManifest[] {
    const otherBundles = this.#retained.filter((other) => JSON.stringify(other) !== JSON.stringify(bundle))
    return [...otherBundles, bundle].slice(-RETAINED_BUNDLES_MAX)
  }

  /** Exempts the files of these bundles, and the files that are in use, from garbage collection. */
  async #retainFiles(bundles: readonly BundleManifest[]): Promise<void> {
    const { content, log } = this.#options
    const checksums = [...bundles, ...(this.#loading === null ? [] : [this.#loading])]
      .flatMap(listBundledFiles)
      .map(({ sha256 }) => sha256)

    await content
      .keep([...checksums, ...this.#fetchedChecksums], 'bundles')
      .catch((error: unknown) => log('warn', 'bundles.not-cleared', { message: String(error) }))
  }
}

const NOT_LOADED_HINT =
  'specify NAME@sha256:DIGEST as printed by `muster bundle load`, or run this command on the machine that loaded the bundle'

/** Returns the total size of the files that are in the `retained` bundles, but in none of `nextRetained`. */
function bytesWithout(retained: readonly BundleManifest[], nextRetained: readonly BundleManifest[]): number {
  const stillNeeded = new Set(nextRetained.flatMap(listBundledFiles).map(({ sha256 }) => sha256))
  const sizes = new Map(retained.flatMap(listBundledFiles).map(({ sha256, size }) => [sha256, size]))
  return [...sizes].reduce((total, [sha256, size]) => (stillNeeded.has(sha256) ? total : total + size), 0)
}
