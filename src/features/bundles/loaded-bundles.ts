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
import { ownArchitecture } from '../../host/distribution/kubernetes/program/elf.ts'
import type { Content } from '../../host/downloads/content.ts'
import type { LogAndCount } from '../../host/downloads/download-options.ts'
import { ContentError } from '../../host/downloads/errors.ts'
import { needSpace } from '../../host/downloads/store.ts'
import { findIncompatibility } from './compatibility.ts'
import {
  type BundleAnswer,
  type BundledFile,
  type BundleFileAnswer,
  type BundleManifest,
  type FileWanted,
  filesOf,
  manifestSchema,
} from './manifest.ts'
import { readBundle } from './read.ts'

const RETAINED_BUNDLES_MAX = 2

const retainedSchema = z.array(manifestSchema).max(RETAINED_BUNDLES_MAX)

export interface BundlesOptions extends Pick<LogAndCount, 'log'> {
  readonly stateDirectory: string
  readonly content: Pick<Content, 'take' | 'keep' | 'find' | 'ensure'>
  readonly configured: ClusterSettings
  readonly etcd: EtcdArchives
  planned(): ClusterSettings | null
  readonly room?: typeof needSpace
}

export interface Bundles {
  /** Verifies a bundle and stores its files, which can take minutes. */
  load(path: string, signal: AbortSignal): Promise<BundleAnswer>
  /** Fetches a file from a bundle that was loaded on any machine. */
  get(stillNeeded: FileWanted, signal: AbortSignal): Promise<BundleFileAnswer>
  system(name: string): Promise<{ readonly file: BundledFile; readonly path: string } | null>
  /** Lists the k3s binaries in this machine's bundles, newest first. */
  k3s(): (Pick<BundledFile, 'arch' | 'sha256'> & { readonly version: string })[]
}

export function startBundles(options: BundlesOptions): Bundles {
  const { stateDirectory, content, configured, etcd, planned, log, room: requireSpace = needSpace } = options
  const statePath = join(stateDirectory, 'bundles.json')
  let retained: readonly BundleManifest[] = readJsonFile(statePath, retainedSchema) ?? []
  const loads = new SerialQueue()
  /**
   * The files requested with `muster bundle fetch`. They are exempt from garbage collection until the daemon stops, so
   * that the CLI can copy them out of the content store.
   */
  const fetchedChecksums = new Set<string>()
  /** The bundle that is being loaded. Its files must not be garbage-collected in the meantime. */
  let arriving: BundleManifest | null = null

  const retainFiles = async (bundles: readonly BundleManifest[]): Promise<void> => {
    const files = [...bundles, ...(arriving === null ? [] : [arriving])]
      .flatMap(filesOf)
      .map(({ sha256 }) => sha256)
    await content
      .keep([...files, ...fetchedChecksums], 'bundles')
      .catch((error: unknown) => log('warn', 'bundles.not-cleared', { message: String(error) }))
  }

  void retainFiles(retained)

  const retainedWith = (bundle: BundleManifest): BundleManifest[] =>
    [...retained.filter((other) => JSON.stringify(other) !== JSON.stringify(bundle)), bundle].slice(
      -RETAINED_BUNDLES_MAX,
    )

  const prepareLoad = async (path: string, manifest: BundleManifest): Promise<void> => {
    const settings = planned()
    const target = {
      settings: settings ?? configured,
      etcd,
      isFormed: settings !== null,
      arch: ownArchitecture(),
    }
    const incompatibility = findIncompatibility(manifest, target)
    if (incompatibility !== null) {
      const message = `${path} is not compatible with this machine: ${incompatibility.message}`
      throw new ContentError('MUSTER_E_CONTENT_FILE', message, incompatibility.hint)
    }

    arriving = manifest
    await retainFiles(retained)

    let bytes = 0
    for (const { sha256, size } of filesOf(manifest)) if ((await content.find(sha256)) === null) bytes += size
    const nextRetained = retainedWith(manifest)
    const reclaimableBytes = bytesWithout(retained, nextRetained)

    // If the new bundle does not fit on the disk, delete the oldest bundle first, if that frees enough space.
    await requireSpace(stateDirectory, bytes - reclaimableBytes, path)
    await requireSpace(stateDirectory, bytes, path).catch(() => retainFiles(nextRetained))
    await requireSpace(stateDirectory, bytes, path)
  }

  const load = async (path: string, signal: AbortSignal): Promise<BundleAnswer> => {
    try {
      const bundle = await readBundle(path, {
        begin: (manifest) => prepareLoad(path, manifest),
        take: (file, chunks) => content.take(file, chunks, signal),
      })
      const nextRetained = retainedWith(bundle)
      await writeDurably(statePath, `${JSON.stringify(nextRetained)}\n`)
      retained = nextRetained
      log('info', 'bundles.loaded', { path, files: filesOf(bundle).length })
      return { ok: true, bundle }
    } catch (error) {
      signal.throwIfAborted()
      if (!(error instanceof ContentError)) throw error
      log('warn', 'bundles.refused', { path, message: error.message })
      const isFull = error.code === 'MUSTER_E_CONTENT_SPACE'
      return { ok: false, message: error.message, hint: isFull ? DISK_FULL_HINT : error.hint }
    } finally {
      arriving = null
      await retainFiles(retained)
    }
  }

  const get = async ({ name, sha256 }: FileWanted, signal: AbortSignal): Promise<BundleFileAnswer> => {
    const bundledFiles = retained.toReversed().flatMap(filesOf)
    const checksum = sha256 ?? bundledFiles.find((file) => file.name === name)?.sha256
    if (checksum === undefined) {
      const message = `no bundle loaded on this machine contains ${name}`
      return { ok: false, message, hint: NOT_LOADED_HINT }
    }

    fetchedChecksums.add(checksum)
    await retainFiles(retained)

    const abort = new AbortController()
    try {
      const path = await content.ensure(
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

  return {
    get,
    // Load one bundle at a time. Concurrent loads could each pass the free space check, and together fill the disk.
    load: (path, signal) => loads.run(() => load(path, signal)),
    k3s: () =>
      retained
        .toReversed()
        .flatMap(({ distribution: { kind, version }, files }) =>
          kind === 'k3s' && version !== null
            ? files
                .filter(({ what }) => what === 'program')
                .map(({ arch, sha256 }) => ({ version, arch, sha256 }))
            : [],
        ),
    system: async (name) => {
      for (const { files } of retained.toReversed()) {
        const file = files.find(
          (candidate) => candidate.name === name && ['os', 'container'].includes(candidate.what),
        )
        const path = file === undefined ? null : await content.find(file.sha256)
        if (file !== undefined && path !== null) return { file, path }
      }
      return null
    },
  }
}

const NOT_LOADED_HINT =
  'specify NAME@sha256:DIGEST as printed by `muster bundle load`, or run this command on the machine that loaded the bundle'
const DISK_FULL_HINT = 'free some space on the file system of the state directory, then load the bundle again'

/** Returns the total size of the files that are in the `retained` bundles, but in none of `nextRetained`. */
function bytesWithout(retained: readonly BundleManifest[], nextRetained: readonly BundleManifest[]): number {
  const stillNeeded = new Set(nextRetained.flatMap(filesOf).map(({ sha256 }) => sha256))
  const sizes = new Map(retained.flatMap(filesOf).map(({ sha256, size }) => [sha256, size]))
  return [...sizes].reduce(
    (checksum, [sha256, size]) => (stillNeeded.has(sha256) ? checksum : checksum + size),
    0,
  )
}
