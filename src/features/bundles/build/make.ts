/** Builds a bundle. Downloads are kept in a directory next to the output until it is complete, so a retry resumes. */
import { createWriteStream, existsSync } from 'node:fs'
import { mkdir, realpath, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { packTar, type TarSource } from 'modern-tar/fs'
import { sha256Of } from '../../../host/base/files/checksum.ts'
import { moveDurably } from '../../../host/base/files/durable-file.ts'
import { type Content, startContent } from '../../../host/downloads/content.ts'
import { ContentError, diskError } from '../../../host/downloads/errors.ts'
import type { OriginOptions } from '../../../host/downloads/origin.ts'
import { needSpace } from '../../../host/downloads/store.ts'
import type { RegistrySettings } from '../../../host/os/images/registry/reference.ts'
import { registryBlobs } from '../../../host/os/images/registry/registry.ts'
import { SlotError } from '../../../host/os/slot-engine.ts'
import { type BundleManifest, FILES_MAX, filesOf, MANIFEST, manifestSchema } from '../manifest.ts'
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
  head: Pick<BundleManifest, 'network' | 'distribution'>,
  options: MakeBundleOptions,
): Promise<BundleManifest> {
  const { output, signal, now } = options
  const at = now().toISOString()
  // Build a throwaway bundle manifest to validate the file names, so that an invalid name fails before any download.
  manifestOf(new Map(parts.map((part) => [part, UNKNOWN])), { at, ...head })
  refuseExisting(output)
  const work = `${output}.parts`
  const got = new Map<BundlePart, LocalFile>()
  const missing: string[] = []
  await storing(`cannot write beside ${output}`, () => mkdir(work, { recursive: true }))
  const content = await storing(`cannot write in ${work}`, () =>
    startContent({
      directory: join(work, 'files'),
      bytesPerSecond: null,
      origin: options.origin,
      log: () => undefined,
      count: () => undefined,
    }),
  )
  try {
    for (const part of parts) {
      try {
        const file = await obtain(part, { ...options, work, content })
        got.set(part, file)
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
    const what = missing.length === 1 ? 'is missing' : 'are missing'
    throw new ContentError('MUSTER_E_CONTENT_ORIGIN', `${missing.join(', ')} ${what}`, AGAIN)
  }
  const manifest = manifestOf(got, { at, ...head })
  const paths = new Map([...got.values()].map(({ sha256, path }) => [sha256, path]))
  await storing(`cannot write ${output}`, () => write(manifest, paths, output, signal))
  await rm(work, { recursive: true, force: true })
  return manifest
}

const UNKNOWN = { sha256: '0'.repeat(64), size: 0 }

function manifestOf(
  got: ReadonlyMap<BundlePart, Pick<LocalFile, 'sha256' | 'size'>>,
  head: Pick<BundleManifest, 'at' | 'network' | 'distribution'>,
): BundleManifest {
  const all = [...got].map(([part, { sha256, size }]) => {
    const { what, name, arch, source, file, architectures } = part
    const path = `${what === 'container' ? 'os' : what}/${file}`
    return { path, what, name, arch, source, sha256, size, ...(architectures && { architectures }) }
  })
  const muster = all.filter(({ what }) => what === 'muster')
  const files = all.filter(({ what }) => what !== 'muster')
  const parsed = manifestSchema.safeParse({
    apiVersion: 'muster/v1',
    ...head,
    files,
    ...(muster.length > 0 && { muster }),
  })
  if (parsed.success) return parsed.data
  const [issue] = parsed.error.issues
  const [list, index] = issue?.path ?? []
  const named = list === 'muster' ? muster : files
  const what = typeof index === 'number' ? named[index]?.name : issue?.path.join('.')
  throw new ContentError(
    'MUSTER_E_CONTENT_FILE',
    `a bundle cannot contain ${what}, because the field ${issue?.path.at(-1)?.toString()} is invalid: ${issue?.message}`,
    `a name can have up to 200 characters, a file up to 16 GiB, and a bundle up to ${FILES_MAX} files`,
  )
}

const AGAIN = 'fix this error, then run the same command again: files that were already downloaded are reused'

interface BuildContext extends MakeBundleOptions {
  readonly work: string
  readonly content: Content
}

async function obtain(part: BundlePart, options: BuildContext): Promise<LocalFile> {
  const { from } = part
  switch (from.kind) {
    case 'path':
      return await measure(from.path)
    case 'installed': {
      const path = join(options.work, part.file)
      const name = part.file.replace(/\.tar\.gz$/, '')
      await storing(`cannot write ${path}`, () => packInstalled(from.prefix, name, path, options.signal))
      return await measure(path)
    }
    case 'known':
      return (await findLocally(from, options)) ?? (await download(part, from, options))
    case 'registry': {
      const { work, registries, origin, signal } = options
      const { reference, architectures } = from
      const layers = join(work, 'layers')
      const blobs = registryBlobs({ reference, registries, work: layers, env: origin.env, signal })
      const path = join(work, part.file)
      await storing(`cannot write ${path}`, () => archiveContainer(blobs, architectures, path, signal))
      return await measure(path)
    }
  }
}

type Known = Extract<PartSource, { kind: 'known' }>

async function findLocally(
  { sha256, names }: Known,
  { folders }: MakeBundleOptions,
): Promise<LocalFile | null> {
  for (const path of folders.flatMap((folder) => names.map((name) => join(folder, name)))) {
    const found = (await stat(path).catch(() => null))?.isFile() ? await measure(path) : null
    if (found?.sha256 === sha256) return found
  }
  return null
}

async function download(
  part: BundlePart,
  { sha256, url, names }: Known,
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
        else abort.abort(new ContentError(problem.code, problem.message, AGAIN))
      },
    },
  )
  return { path, sha256, size: (await stat(path)).size }
}

/** Returns a file's checksum and size. Symlinks are resolved, because tar would store the link itself. */
async function measure(given: string): Promise<LocalFile> {
  try {
    const path = await realpath(given)
    const found = await stat(path)
    if (!found.isFile()) throw new Error('it is not a file')
    return { path, sha256: await sha256Of(path), size: found.size }
  } catch (error) {
    throw diskError(error, `cannot read ${given}`)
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

async function write(
  manifest: BundleManifest,
  paths: ReadonlyMap<string, string>,
  output: string,
  signal: AbortSignal,
): Promise<void> {
  const bytes = filesOf(manifest).reduce((sum, { size }) => sum + size, 0)
  await needSpace(dirname(output), bytes, output)
  const mtime = new Date(manifest.at)
  const sources: TarSource[] = [
    {
      type: 'content',
      target: MANIFEST,
      content: `${JSON.stringify(manifest, null, 2)}\n`,
      mtime,
      mode: 0o644,
    },
    ...filesOf(manifest).map(({ path: target, what, sha256 }): TarSource => {
      const mode = what === 'program' ? 0o755 : 0o644
      return { type: 'file', source: paths.get(sha256) ?? '', target, mtime, mode }
    }),
  ]
  const beside = `${output}.part`
  try {
    await pipeline(packTar(sources, { concurrency: 1 }), createWriteStream(beside), { signal })
    await moveDurably(beside, output)
  } finally {
    await rm(beside, { force: true })
  }
}

async function storing<T>(what: string, run: () => Promise<T>): Promise<T> {
  try {
    return await run()
  } catch (error) {
    const isOfDisk = error instanceof Error && 'syscall' in error
    const failure = isOfDisk ? diskError(error, what) : error
    throw failure instanceof ContentError ? new ContentError(failure.code, failure.message, AGAIN) : failure
  }
}
