/** Builds a bundle. Downloads are kept in a directory next to the output until it is complete, so a retry resumes. */
import { createWriteStream, existsSync } from 'node:fs'
import { mkdir, realpath, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { packTar, type TarSource } from 'modern-tar/fs'
import { computeFileSha256 } from '../../../host/base/files/checksum.ts'
import { moveDurably } from '../../../host/base/files/durable-file.ts'
import { type Content, startContent } from '../../../host/downloads/content.ts'
import { ContentError, diskError } from '../../../host/downloads/errors.ts'
import type { OriginOptions } from '../../../host/downloads/origin.ts'
import { assertFreeSpace } from '../../../host/downloads/store.ts'
import type { RegistrySettings } from '../../../host/os/images/registry/reference.ts'
import { registryBlobs } from '../../../host/os/images/registry/registry.ts'
import { SlotError } from '../../../host/os/slot-engine.ts'
import {
  BUNDLE_FILES_MAX,
  BUNDLE_MANIFEST_FILE,
  type BundleManifest,
  listBundledFiles,
  manifestSchema,
} from '../manifest.ts'
import { archiveContainer } from './container-archive.ts'
import { packInstalled } from './muster-packages.ts'
import type { BundlePart, PartSource } from './parts.ts'

export interface MakeBundleOptions {
  readonly output: string
  /** The directories that are searched for a file before it is downloaded. */
  readonly folders: readonly string[]
  readonly origin: OriginOptions
  readonly registries: ReadonlyMap<string, RegistrySettings>
  readonly signal: AbortSignal
  readonly now: () => Date
  onProgress(part: BundlePart, bytes: number, size: number | null): void
  onPart(part: BundlePart, size: number): void
  /** Called if one of the bundle's files cannot be fetched. The remaining files are still downloaded. */
  onError(part: BundlePart, failure: PartError): void
}

type PartError = Pick<ContentError, 'message' | 'hint'>

interface LocalFile {
  readonly path: string
  readonly sha256: string
  readonly size: number
}

export async function makeBundle(
  parts: readonly BundlePart[],
  metadata: Pick<BundleManifest, 'network' | 'distribution'>,
  options: MakeBundleOptions,
): Promise<BundleManifest> {
  const { output, signal, now } = options
  const createdAt = now().toISOString()
  // Build a throwaway bundle manifest to validate the file names, so that an invalid name fails before any download.
  buildManifest(new Map(parts.map((part) => [part, PLACEHOLDER_FILE])), { at: createdAt, ...metadata })
  refuseExisting(output)

  const workDirectory = `${output}.parts`
  const obtainedFiles = new Map<BundlePart, LocalFile>()
  const missing: string[] = []
  await withDiskErrors(`cannot write beside ${output}`, () =>
    mkdir(workDirectory, { recursive: true, mode: 0o700 }),
  )
  const content = await withDiskErrors(`cannot write in ${workDirectory}`, () =>
    startContent({
      directory: join(workDirectory, 'files'),
      bytesPerSecond: null,
      origin: options.origin,
      log: () => undefined,
      count: () => undefined,
    }),
  )

  try {
    for (const part of parts) {
      try {
        const file = await obtainPart(part, { ...options, workDirectory, content })
        obtainedFiles.set(part, file)
        options.onPart(part, file.size)
      } catch (error) {
        signal.throwIfAborted()
        if (!(error instanceof ContentError || error instanceof SlotError)) throw error
        missing.push(part.name)
        options.onError(part, error)
      }
    }
  } finally {
    await content.stop()
  }

  if (missing.length > 0) {
    const predicate = missing.length === 1 ? 'is missing' : 'are missing'
    throw new ContentError('MUSTER_E_CONTENT_ORIGIN', `${missing.join(', ')} ${predicate}`, RETRY_HINT)
  }

  const manifest = buildManifest(obtainedFiles, { at: createdAt, ...metadata })
  const paths = new Map([...obtainedFiles.values()].map(({ sha256, path }) => [sha256, path]))
  await withDiskErrors(`cannot write ${output}`, () => writeBundle(manifest, paths, output, signal))
  await rm(workDirectory, { recursive: true, force: true })
  return manifest
}

const PLACEHOLDER_FILE = { sha256: '0'.repeat(64), size: 0 }

function buildManifest(
  obtainedFiles: ReadonlyMap<BundlePart, Pick<LocalFile, 'sha256' | 'size'>>,
  metadata: Pick<BundleManifest, 'at' | 'network' | 'distribution'>,
): BundleManifest {
  const entries = [...obtainedFiles].map(([part, { sha256, size }]) => {
    const { what, name, arch, source, file, architectures } = part
    const path = `${what === 'container' ? 'os' : what}/${file}`
    return { path, what, name, arch, source, sha256, size, ...(architectures && { architectures }) }
  })
  const muster = entries.filter(({ what }) => what === 'muster')
  const files = entries.filter(({ what }) => what !== 'muster')

  const parsed = manifestSchema.safeParse({
    apiVersion: 'muster/v1',
    ...metadata,
    files,
    ...(muster.length > 0 && { muster }),
  })
  if (parsed.success) return parsed.data

  const [issue] = parsed.error.issues
  const [list, index] = issue?.path ?? []
  const listedFiles = list === 'muster' ? muster : files
  const subject = typeof index === 'number' ? listedFiles[index]?.name : issue?.path.join('.')
  throw new ContentError(
    'MUSTER_E_CONTENT_FILE',
    `a bundle cannot contain ${subject}, because the field ${issue?.path.at(-1)?.toString()} is invalid: ${issue?.message}`,
    `a name can have up to 200 characters, a file up to 16 GiB, and a bundle up to ${BUNDLE_FILES_MAX} files`,
  )
}

const RETRY_HINT =
  'fix this error, then run the same command again: files that were already downloaded are reused'

interface BuildContext extends MakeBundleOptions {
  readonly workDirectory: string
  readonly content: Content
}

async function obtainPart(part: BundlePart, options: BuildContext): Promise<LocalFile> {
  const { from } = part
  switch (from.kind) {
    case 'path':
      return await describeFile(from.path)
    case 'installed': {
      const path = join(options.workDirectory, part.file)
      const name = part.file.replace(/\.tar\.gz$/, '')
      await withDiskErrors(`cannot write ${path}`, () =>
        packInstalled(from.prefix, name, path, options.signal),
      )
      return await describeFile(path)
    }
    case 'known':
      return (await findLocally(from, options)) ?? (await download(part, from, options))
    case 'registry': {
      const { workDirectory, registries, origin, signal } = options
      const { reference, architectures } = from
      const layers = join(workDirectory, 'layers')
      const blobs = registryBlobs({ reference, registries, workDirectory: layers, env: origin.env, signal })
      const path = join(workDirectory, part.file)
      await withDiskErrors(`cannot write ${path}`, () => archiveContainer(blobs, architectures, path, signal))
      return await describeFile(path)
    }
  }
}

type KnownSource = Extract<PartSource, { kind: 'known' }>

async function findLocally(
  { sha256, names }: KnownSource,
  { folders }: MakeBundleOptions,
): Promise<LocalFile | null> {
  for (const path of folders.flatMap((folder) => names.map((name) => join(folder, name)))) {
    const candidate = (await stat(path).catch(() => null))?.isFile() ? await describeFile(path) : null
    if (candidate?.sha256 === sha256) return candidate
  }
  return null
}

async function download(
  part: BundlePart,
  { sha256, url, names }: KnownSource,
  options: BuildContext,
): Promise<LocalFile> {
  const { content, folders, signal } = options
  if (url === null) {
    throw new ContentError(
      'MUSTER_E_CONTENT_NOBODY',
      `the configuration has no URL for ${part.name}, and no file with its checksum is in ${folders.join(' or ')}`,
      `put the file in that folder as ${names[0]}, or specify its folder with --from`,
    )
  }

  const abort = new AbortController()
  const path = await content.ensure(
    { sha256, size: null, url, name: part.name.slice(0, 128) },
    {
      signal: AbortSignal.any([signal, abort.signal]),
      // Abort the download at the first error, because it would otherwise be retried forever while the user waits.
      progress: ({ bytes, size, problem }) => {
        if (problem === null) options.onProgress(part, bytes, size)
        else abort.abort(new ContentError(problem.code, problem.message, RETRY_HINT))
      },
    },
  )
  return { path, sha256, size: (await stat(path)).size }
}

/** Returns a file's checksum and size. Symlinks are resolved, because tar would store the link itself. */
async function describeFile(requestedPath: string): Promise<LocalFile> {
  try {
    const path = await realpath(requestedPath)
    const stats = await stat(path)
    if (!stats.isFile()) throw new Error('it is not a file')
    return { path, sha256: await computeFileSha256(path), size: stats.size }
  } catch (error) {
    throw diskError(error, `cannot read ${requestedPath}`)
  }
}

function refuseExisting(path: string): void {
  if (!existsSync(path)) return
  throw new ContentError(
    'MUSTER_E_CONTENT_FILE',
    `${path} already exists`,
    'move the existing file, or choose a different path with --output',
  )
}

async function writeBundle(
  manifest: BundleManifest,
  paths: ReadonlyMap<string, string>,
  output: string,
  signal: AbortSignal,
): Promise<void> {
  const bytes = listBundledFiles(manifest).reduce((sum, { size }) => sum + size, 0)
  await assertFreeSpace(dirname(output), bytes, output)

  const mtime = new Date(manifest.at)
  const sources: TarSource[] = [
    {
      type: 'content',
      target: BUNDLE_MANIFEST_FILE,
      content: `${JSON.stringify(manifest, null, 2)}\n`,
      mtime,
      mode: 0o644,
    },
    ...listBundledFiles(manifest).map(({ path: target, what, sha256 }): TarSource => {
      const mode = what === 'program' ? 0o755 : 0o644
      return { type: 'file', source: paths.get(sha256) ?? '', target, mtime, mode }
    }),
  ]

  const partialPath = `${output}.part`
  try {
    // Manifests can contain Secrets, and an OS image can contain the network token.
    const file = createWriteStream(partialPath, { mode: 0o600 })
    await pipeline(packTar(sources, { concurrency: 1 }), file, { signal })
    await moveDurably(partialPath, output)
  } finally {
    await rm(partialPath, { force: true })
  }
}

async function withDiskErrors<T>(errorPrefix: string, run: () => Promise<T>): Promise<T> {
  try {
    return await run()
  } catch (error) {
    const isDiskError = error instanceof Error && 'syscall' in error
    const failure = isDiskError ? diskError(error, errorPrefix) : error
    throw failure instanceof ContentError
      ? new ContentError(failure.code, failure.message, RETRY_HINT)
      : failure
  }
}
