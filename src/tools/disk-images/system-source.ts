/** Converts the operating system for a new disk to a slot image, whichever form it has. */
import { createWriteStream, existsSync } from 'node:fs'
import { mkdir, rm, stat } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { computeFileSha256 } from '../../host/base/files/checksum.ts'
import { requireFreeSpace } from '../../host/os/images/file-system.ts'
import { filesInImage } from '../../host/os/images/image-files.ts'
import { readImageFormat } from '../../host/os/images/image-format.ts'
import type { ImageConfig } from '../../host/os/images/oci.ts'
import { type PrepareOptions, prepareImage } from '../../host/os/images/prepare-image.ts'
import { instructionWarnings } from '../../host/os/images/unused-content.ts'
import type { PreparedImage } from '../../host/os/slot-engine.ts'
import { copyTree } from './copy-tree.ts'
import { DiskError } from './errors.ts'
import { openImageFile } from './image-file.ts'
import { clearTimesSince, makeReproducible } from './reproducible.ts'

export interface UnpackedSystem {
  readonly root: string
  /** If true, the source is a finished slot image, and `root` is a copy for inspection. */
  readonly isFinal: boolean
}

export interface SourceOptions extends Pick<PrepareOptions, 'registries' | 'env' | 'signal'> {
  /** Checks and completes the system's files before they become a slot image. Returns whether it changed any. */
  readonly customize?: ((system: UnpackedSystem) => Promise<boolean>) | undefined
  onWarning(text: string): void
}

/** Returns the system in the notation of upgrade sources. A disk image or compressed file is unpacked first. */
export async function resolveSystemSource(system: string, workDirectory: string): Promise<string> {
  if (/^(docker|oci):/.test(system)) return system

  let path = resolve(system)
  const stats = await stat(path).catch(() => null)
  if (stats === null) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `${path} does not exist`,
      'specify an archive created by `docker save`, or an image in a registry: docker://REGISTRY/NAME:TAG',
    )
  }

  if (stats.isDirectory()) return existsSync(join(path, 'oci-layout')) ? `ocidir:${path}` : `dir:${path}`
  if (['disk', 'gzip', 'zstd'].includes(await readImageFormat(path))) {
    const { read: readImage } = await openImageFile(path)
    path = join(workDirectory, 'source')
    await pipeline(readImage(), createWriteStream(path))
  }

  return (await readImageFormat(path)) === 'file-system' ? `file:${path}` : `ocifile:${path}`
}

/** @param arch the machines' architecture, as Node.js names it */
export async function buildSlotImage(
  source: string,
  arch: string,
  directory: string,
  { registries, env, signal, customize, onWarning }: SourceOptions,
): Promise<PreparedImage> {
  await mkdir(directory)
  const { mtimeMs: startedAtMs } = await stat(directory)
  let isChanged = false

  const onUnpacked = async (root: string): Promise<void> => {
    isChanged = (await customize?.({ root, isFinal: false })) ?? false
    await clearTimesSince(root, startedAtMs)
  }

  const ensure = (): never => {
    throw new Error('a disk image can be built only from a container image or a local file')
  }

  if (source.startsWith('dir:')) await customize?.({ root: source.slice('dir:'.length), isFinal: false })
  let config: ImageConfig | undefined

  const onConfig = (imageConfig: ImageConfig): void => {
    config = imageConfig
  }

  const image = await prepareImage(
    { source, digest: null, signature: null, version: null },
    { directory, keys: [], registries, env, signal, ensure, arch, onUnpacked, onConfig },
  )

  if (config !== undefined) {
    for (const warning of await instructionWarnings(config, filesInImage(image.path))) onWarning(warning)
  }

  if (!source.startsWith('file:')) {
    await makeReproducible(image.path)
    // A system with additions differs from the result of an upgrade to its container image.
    const container = isChanged ? undefined : image.container
    return { ...image, container, digest: await computeFileSha256(image.path) }
  }

  if (customize !== undefined) {
    const root = join(directory, 'copy')
    await mkdir(root)
    await requireFreeSpace(root, image.size)
    await copyTree(image.path, '/', root)
    await customize({ root, isFinal: true })
    await rm(root, { recursive: true })
  }
  return image
}
