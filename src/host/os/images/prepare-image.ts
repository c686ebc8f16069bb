/**
 * Converts an upgrade source into a slot image, and verifies it before any slot changes. One machine builds a file
 * system image from a container image or directory, and the other machines download that image by its digest.
 * A signature covers the file system image, or the container's manifest (or index) as the registry serves it.
 */
import { mkdir, mkdtemp, readdir, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Artefact } from '../../../core/file-sources.ts'
import type { ContainerIdentity } from '../../../core/os/conversions.ts'
import { computeFileSha256, sha256Hex } from '../../base/files/checksum.ts'
import { syncDirectory } from '../../base/files/durable-file.ts'
import { formatMebibytes, freeBytes } from '../../base/files/free-space.ts'
import { type PreparedImage, SlotError } from '../slot-engine.ts'
import { type ImageSource, parseSource } from '../sources/image-source.ts'
import type { LayerCache } from '../sources/layer-cache.ts'
import { archiveBlobs } from './archive.ts'
import { makeFileSystem, requireFreeSpace } from './file-system.ts'
import { inspectImage } from './inspect-image.ts'
import { extractLayer } from './layers.ts'
import { type MinisignKey, parseSignature, verifySignature } from './minisign.ts'
import { addMountPoints } from './mount-points.ts'
import {
  chooseManifest,
  hexDigestOf,
  type ImageConfig,
  type OciManifest,
  parseConfig,
  parseOciDocument,
  platformArchitecture,
  totalLayerBytes,
  versionLabelOf,
} from './oci.ts'
import { type ImageBlobs, layoutBlobs } from './registry/blobs.ts'
import { registryBlobs } from './registry/registry.ts'
import type { ResolveOptions } from './registry/resolve.ts'

export interface PrepareRequest {
  readonly source: string
  /** The expected SHA-256 of the image file or of the container manifest. Null accepts any digest. */
  readonly digest: string | null
  readonly signature: string | null
  readonly version: string | null
}

export interface PrepareOptions extends ResolveOptions {
  /** A persistent working directory, so that downloads can resume after a daemon restart. */
  readonly directory: string
  readonly keys: readonly MinisignKey[]
  ensure(artefact: Artefact): Promise<string>
  readonly arch?: string
  /** May change the files of a container image before they are converted. */
  onUnpacked?(tree: string): Promise<void>
  /** Receives a container image's configuration, even if the image needs no conversion. */
  onConfig?(config: ImageConfig): void
  /** Receives a description of each step of a conversion. */
  onProgress?(step: string): void
  readonly layerCache?: LayerCache
}

export type ContainerSource = Extract<ImageSource, { kind: 'registry' | 'archive' | 'layout' }>

/** A container image whose manifest and configuration have been read. */
export interface Container extends ContainerIdentity {
  /** Downloads the layers, and builds the file system image. */
  convert(): Promise<PreparedImage>
}

/** The subdirectory that caches layers pulled from a registry until the image is built. */
const LAYERS_DIRECTORY = 'layers'
/** The maximum nesting depth of OCI indexes. Common build tools do not nest deeper. */
const INDEX_DEPTH_MAX = 2
const WORK_DIRECTORY_PREFIX = 'container-'

export async function prepareImage(request: PrepareRequest, options: PrepareOptions): Promise<PreparedImage> {
  const source = parseSource(request.source)
  await mkdir(options.directory, { recursive: true, mode: 0o700 })
  refuseUnsigned(request, source, options)
  await requireLocalSource(source)

  switch (source.kind) {
    case 'file':
      return await checkImage(source.path, request, options)
    case 'address':
      return await checkImage(await download(source.url, request, options), request, options)
    case 'directory':
      return await buildImage(
        options,
        (path) => makeFileSystem(source.path, path, options.signal),
        request.version,
      )
    case 'registry':
    case 'archive':
    case 'layout':
      return await withContainer(source, request, options, ({ convert }) => convert())
  }
}

/** Throws if OS images must be signed (`os.keys`) and the signature is missing or malformed. Needs no download. */
function refuseUnsigned({ signature }: PrepareRequest, source: ImageSource, { keys }: PrepareOptions): void {
  if (keys.length === 0) return

  const signatureError = (message: string, hint: string): SlotError =>
    new SlotError('MUSTER_E_SLOT_SIGNATURE', message, hint)

  if (source.kind === 'directory') {
    throw signatureError(
      'os.keys requires a signature, and a directory cannot be signed',
      'make an image from the directory, and sign the image',
    )
  }

  if (signature === null) {
    throw signatureError(
      'the image is not signed, and os.keys requires a signature',
      'sign the image with `minisign -S -m IMAGE`',
    )
  }

  parseSignature(signature)
}

async function requireLocalSource(source: ImageSource): Promise<void> {
  if (!('path' in source)) return
  const stats = await stat(source.path).catch(() => null)
  if (stats === null) {
    throw new SlotError(
      'MUSTER_E_SLOT_SOURCE',
      `${source.path} does not exist`,
      'check the path; it must be on the machine that runs the daemon',
    )
  }

  const needsDirectory = source.kind === 'directory' || source.kind === 'layout'
  if (stats.isDirectory() !== needsDirectory || (source.kind === 'file' && !stats.isFile())) {
    throw new SlotError(
      'MUSTER_E_SLOT_SOURCE',
      `${source.path} is not a ${needsDirectory ? 'directory' : 'file'}`,
      'use ocifile: for a container archive, file: for a file system image, ocidir: for an OCI layout, and dir: for a root directory',
    )
  }
}

async function download(
  url: string,
  { digest }: PrepareRequest,
  { ensure }: PrepareOptions,
): Promise<string> {
  if (digest === null) {
    throw new SlotError(
      'MUSTER_E_SLOT_DIGEST',
      'an image URL requires a digest to verify the download',
      'specify the SHA-256 digest that `sha256sum IMAGE` prints',
    )
  }

  const name = new URL(url).pathname.split('/').at(-1) ?? ''
  try {
    return await ensure({ sha256: digest, size: null, url, name: name.slice(-128) || 'image' })
  } catch (error) {
    if (!(error instanceof Error) || !('code' in error)) throw error
    const code = error.code === 'MUSTER_E_CONTENT_CHECKSUM' ? 'MUSTER_E_SLOT_DIGEST' : 'MUSTER_E_SLOT_SOURCE'
    const hint = 'hint' in error ? String(error.hint) : 'check the URL'
    throw new SlotError(code, error.message, hint, { cause: error })
  }
}

async function checkImage(
  path: string,
  request: PrepareRequest,
  options: PrepareOptions,
): Promise<PreparedImage> {
  const digest = await computeFileSha256(path)
  if (request.digest !== null && digest !== request.digest) {
    throw new SlotError(
      'MUSTER_E_SLOT_DIGEST',
      `${path} has digest ${digest}, not ${request.digest}`,
      'the image is corrupt or is not the expected image: download it again',
    )
  }

  await checkSignature(path, request, options)
  const inspected = await inspectImage(path, options.arch)
  const { size } = await stat(path)
  return { path, digest, size, version: request.version ?? inspected.version, ref: null }
}

/** Reads and verifies a container image's manifest, and calls `use` while the image's temporary files exist. */
export async function withContainer<Result>(
  source: ContainerSource,
  request: PrepareRequest,
  options: PrepareOptions,
  use: (container: Container) => Promise<Result>,
): Promise<Result> {
  await requireLocalSource(source)
  await mkdir(options.directory, { recursive: true, mode: 0o700 })

  // Delete temporary directories left by a killed daemon, which can take up gigabytes.
  for (const name of await readdir(options.directory)) {
    if (name.startsWith(WORK_DIRECTORY_PREFIX)) await rm(join(options.directory, name), { recursive: true })
  }

  const workDirectory = await mkdtemp(join(options.directory, WORK_DIRECTORY_PREFIX))
  try {
    const blobs = await openBlobs(source, workDirectory, options)
    const { rootDigest, manifest } = await readVerifiedManifest(blobs, request, workDirectory, options)
    const config = parseConfig(await blobs.document(manifest.config), `the configuration of ${blobs.name}`)
    // This call only throws if the configuration names another platform.
    chooseManifest([{ ...manifest.config, platform: config }], blobs.name, architectureOf(options))
    options.onConfig?.(config)

    const { diff_ids: diffIds } = config.rootfs
    if (diffIds.length !== manifest.layers.length) {
      throw new SlotError(
        'MUSTER_E_SLOT_IMAGE',
        `the image ${blobs.name} is malformed: it has ${manifest.layers.length} layers, but ${diffIds.length} diff IDs`,
        'build the image again',
      )
    }

    const architecture = architectureOf(options)
    const id = sha256Hex(JSON.stringify([architecture, versionLabelOf(config), diffIds]))

    const convert = async (): Promise<PreparedImage> => {
      const downloadDirectory = join(options.directory, LAYERS_DIRECTORY)
      const cache = source.kind === 'registry' ? options.layerCache : undefined
      await ensureFreeSpace(manifest, options)
      await cache?.restore(manifest.layers, downloadDirectory, options.signal)

      const tree = join(workDirectory, 'root')
      await mkdir(tree)
      for (const [i, layer] of manifest.layers.entries()) {
        options.signal.throwIfAborted()
        const layerLabel = `layer ${i + 1} of ${diffIds.length} (${formatMebibytes(layer.size)})`
        const file = await blobs.file(layer, (bytes) =>
          options.onProgress?.(`downloading ${layerLabel}: ${10 * Math.floor((10 * bytes) / layer.size)} %`),
        )
        options.onProgress?.(`unpacking ${layerLabel}`)
        await extractLayer(file, diffIds[i] ?? '', tree, blobs.name, options.signal)
      }

      await options.onUnpacked?.(tree)
      const writeImage = (path: string): Promise<void> => makeFileSystem(tree, path, options.signal)
      const image = await buildImage(options, writeImage, request.version ?? versionLabelOf(config))

      await rm(tree, { recursive: true })
      await cache?.save(manifest.layers, downloadDirectory, architecture)
      await rm(downloadDirectory, { recursive: true, force: true })
      return { ...image, container: id }
    }

    return await use({ id, rootDigest, architecture, convert })
  } finally {
    await rm(workDirectory, { recursive: true, force: true })
  }
}

async function ensureFreeSpace(
  manifest: OciManifest,
  { directory, layerCache }: PrepareOptions,
): Promise<void> {
  await deleteOtherLayers(directory, manifest)
  // The compressed layers, the extracted tree and the file system image all need disk space at the same time.
  const neededBytes = 3 * totalLayerBytes(manifest.layers)
  if ((await freeBytes(directory)) < neededBytes) await layerCache?.clear()
  await requireFreeSpace(directory, neededBytes)
}

/** Frees disk space by deleting the cached layers that do not belong to this image. */
async function deleteOtherLayers(directory: string, { layers }: OciManifest): Promise<void> {
  const layerDigests = new Set(layers.map(hexDigestOf))
  for (const name of await readdir(join(directory, LAYERS_DIRECTORY)).catch(() => [])) {
    if (!layerDigests.has(name.replace(/\.part$/, ''))) await rm(join(directory, LAYERS_DIRECTORY, name))
  }
}

const architectureOf = ({ arch }: PrepareOptions): string => platformArchitecture(arch ?? process.arch)

async function openBlobs(
  source: ContainerSource,
  workDirectory: string,
  { directory, registries, env, signal, backoffMs }: PrepareOptions,
): Promise<ImageBlobs> {
  switch (source.kind) {
    case 'archive':
      return await archiveBlobs(source.path, join(workDirectory, 'archive'))
    case 'layout':
      return layoutBlobs(source.path, source.tag)
    case 'registry': {
      const { reference } = source
      const layersDirectory = join(directory, LAYERS_DIRECTORY)
      const backoff = backoffMs === undefined ? {} : { backoffMs }
      return registryBlobs({ reference, registries, workDirectory: layersDirectory, env, signal, ...backoff })
    }
  }
}

/** Verifies the top-level manifest's digest and signature, and returns the manifest for the target architecture. */
async function readVerifiedManifest(
  blobs: ImageBlobs,
  request: PrepareRequest,
  workDirectory: string,
  options: PrepareOptions,
): Promise<{ readonly rootDigest: string; readonly manifest: OciManifest }> {
  const root = await blobs.root()
  const digest = sha256Hex(root)
  if (request.digest !== null && request.digest !== digest) {
    throw new SlotError(
      'MUSTER_E_SLOT_DIGEST',
      `the manifest of ${blobs.name} has digest ${digest}, not ${request.digest}`,
      'check that the digest is the image’s manifest digest, and that the tag has not moved to another image',
    )
  }

  const signedPath = join(workDirectory, 'manifest')
  await writeFile(signedPath, root)
  await checkSignature(signedPath, request, options)

  let document = parseOciDocument(root, blobs.name)
  // `docker save` and buildx nest the image's index inside the archive's index.
  for (let depth = 0; document.kind === 'index' && depth < INDEX_DEPTH_MAX; depth++) {
    const chosenManifest = chooseManifest(document.manifests, blobs.name, architectureOf(options))
    document = parseOciDocument(await blobs.document(chosenManifest), blobs.name)
  }
  if (document.kind === 'manifest') return { rootDigest: digest, manifest: document.manifest }

  throw new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `${blobs.name} is a nested image index, which muster does not support`,
    'specify an image from the index by its digest',
  )
}

async function checkSignature(
  path: string,
  { signature }: PrepareRequest,
  { keys }: PrepareOptions,
): Promise<void> {
  if (keys.length === 0 || signature === null) return
  await verifySignature(path, parseSignature(signature), keys)
}

async function buildImage(
  options: PrepareOptions,
  writeImage: (path: string) => Promise<void>,
  version: string | null,
): Promise<PreparedImage> {
  const temporary = join(options.directory, 'unfinished.img')
  for (const name of await readdir(options.directory)) {
    if (name.endsWith('.img')) await rm(join(options.directory, name))
  }

  try {
    options.onProgress?.('creating the file system')
    await writeImage(temporary)
    await addMountPoints(temporary)

    options.onProgress?.('checking the image')
    const inspected = await inspectImage(temporary, options.arch)
    const digest = await computeFileSha256(temporary)

    const path = join(options.directory, `${digest}.img`)
    await rename(temporary, path)
    await syncDirectory(options.directory)
    const { size } = await stat(path)
    return { path, digest, size, version: version ?? inspected.version, ref: null }
  } finally {
    await rm(temporary, { force: true })
  }
}
