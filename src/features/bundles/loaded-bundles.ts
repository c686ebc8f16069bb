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

const KEPT_MAX = 2

const keptSchema = z.array(manifestSchema).max(KEPT_MAX)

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
  get(wanted: FileWanted, signal: AbortSignal): Promise<BundleFileAnswer>
  system(name: string): Promise<{ readonly file: BundledFile; readonly path: string } | null>
  /** Lists the k3s binaries in this machine's bundles, newest first. */
  k3s(): (Pick<BundledFile, 'arch' | 'sha256'> & { readonly version: string })[]
}

export function startBundles(options: BundlesOptions): Bundles {
  const { stateDirectory, content, configured, etcd, planned, log, room = needSpace } = options
  const memory = join(stateDirectory, 'bundles.json')
  let kept: readonly BundleManifest[] = readJsonFile(memory, keptSchema) ?? []
  const loads = new SerialQueue()
  /**
   * The files requested with `muster bundle fetch`. They are exempt from garbage collection until the daemon stops, so
   * that the CLI can copy them out of the content store.
   */
  const got = new Set<string>()
  /** The bundle that is being loaded. Its files must not be garbage-collected in the meantime. */
  let arriving: BundleManifest | null = null

  const keep = async (bundles: readonly BundleManifest[]): Promise<void> => {
    const files = [...bundles, ...(arriving === null ? [] : [arriving])]
      .flatMap(filesOf)
      .map(({ sha256 }) => sha256)
    await content
      .keep([...files, ...got], 'bundles')
      .catch((error: unknown) => log('warn', 'bundles.not-cleared', { message: String(error) }))
  }

  void keep(kept)

  const withNext = (bundle: BundleManifest): BundleManifest[] =>
    [...kept.filter((each) => JSON.stringify(each) !== JSON.stringify(bundle)), bundle].slice(-KEPT_MAX)

  const begin = async (path: string, manifest: BundleManifest): Promise<void> => {
    const settings = planned()
    const here = {
      settings: settings ?? configured,
      etcd,
      isFormed: settings !== null,
      arch: ownArchitecture(),
    }
    const incompatibility = findIncompatibility(manifest, here)
    if (incompatibility !== null) {
      const message = `${path} is not compatible with this machine: ${incompatibility.message}`
      throw new ContentError('MUSTER_E_CONTENT_FILE', message, incompatibility.hint)
    }
    arriving = manifest
    await keep(kept)
    let bytes = 0
    for (const { sha256, size } of filesOf(manifest)) if ((await content.find(sha256)) === null) bytes += size
    const next = withNext(manifest)
    const spare = bytesWithout(kept, next)
    // If the new bundle does not fit on the disk, delete the oldest bundle first, if that frees enough space.
    await room(stateDirectory, bytes - spare, path)
    await room(stateDirectory, bytes, path).catch(() => keep(next))
    await room(stateDirectory, bytes, path)
  }

  const load = async (path: string, signal: AbortSignal): Promise<BundleAnswer> => {
    try {
      const bundle = await readBundle(path, {
        begin: (manifest) => begin(path, manifest),
        take: (file, pieces) => content.take(file, pieces, signal),
      })
      const next = withNext(bundle)
      await writeDurably(memory, `${JSON.stringify(next)}\n`)
      kept = next
      log('info', 'bundles.loaded', { path, files: filesOf(bundle).length })
      return { ok: true, bundle }
    } catch (error) {
      signal.throwIfAborted()
      if (!(error instanceof ContentError)) throw error
      log('warn', 'bundles.refused', { path, message: error.message })
      const isFull = error.code === 'MUSTER_E_CONTENT_SPACE'
      return { ok: false, message: error.message, hint: isFull ? FULL : error.hint }
    } finally {
      arriving = null
      await keep(kept)
    }
  }

  const get = async ({ name, sha256 }: FileWanted, signal: AbortSignal): Promise<BundleFileAnswer> => {
    const known = kept.toReversed().flatMap(filesOf)
    const sum = sha256 ?? known.find((file) => file.name === name)?.sha256
    if (sum === undefined) {
      const message = `no bundle loaded on this machine contains ${name}`
      return { ok: false, message, hint: ELSEWHERE }
    }
    got.add(sum)
    await keep(kept)
    const abort = new AbortController()
    try {
      const path = await content.ensure(
        { sha256: sum, size: null, url: null, name: name.slice(0, 128) },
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
      kept
        .toReversed()
        .flatMap(({ distribution: { kind, version }, files }) =>
          kind === 'k3s' && version !== null
            ? files
                .filter(({ what }) => what === 'program')
                .map(({ arch, sha256 }) => ({ version, arch, sha256 }))
            : [],
        ),
    system: async (name) => {
      for (const { files } of kept.toReversed()) {
        const file = files.find((each) => each.name === name && ['os', 'container'].includes(each.what))
        const path = file === undefined ? null : await content.find(file.sha256)
        if (file !== undefined && path !== null) return { file, path }
      }
      return null
    },
  }
}

const ELSEWHERE =
  'specify NAME@sha256:DIGEST as printed by `muster bundle load`, or run this command on the machine that loaded the bundle'
const FULL = 'free some space on the file system of the state directory, then load the bundle again'

/** Returns the total size of the files that are in the current bundles (`kept`), but in none of the `next` bundles. */
function bytesWithout(kept: readonly BundleManifest[], next: readonly BundleManifest[]): number {
  const wanted = new Set(next.flatMap(filesOf).map(({ sha256 }) => sha256))
  const sizes = new Map(kept.flatMap(filesOf).map(({ sha256, size }) => [sha256, size]))
  return [...sizes].reduce((sum, [sha256, size]) => (wanted.has(sha256) ? sum : sum + size), 0)
}
