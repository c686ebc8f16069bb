/** Reads the image names and architectures from a `docker save` or OCI archive. */

import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import * as z from 'zod'
import { UsageError } from '../../../cli/framework/errors.ts'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { ARCHIVE_IMAGES_MAX, type Archive, archiveSchema } from '../../../core/kubernetes/app-archives.ts'
import { fullImageName } from '../../../core/status/apps/images.ts'
import { detectNonSopsEncryption } from '../../../host/base/files/encrypted-file.ts'
import { listArchiveImages, readImageArchive } from '../../../host/base/files/image-archive.ts'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { type ImageFile, measureImage, unpackedReader } from '../../../tools/disk-images/image-file.ts'

export interface OpenedArchive {
  readonly file: ImageFile
  readonly archive: Archive
  /** The CPU architectures of each image. */
  readonly platforms: ReadonlyMap<string, readonly string[]>
}

const DOCUMENT_BYTES_MAX = 1024 ** 2
/**
 * The hint for creating an image archive. It advises against `>`, because PowerShell's
 * redirection corrupts binary data.
 */
const SAVE_HINT = 'make it with `docker save --output FILE NAME:TAG`, not with `docker export` or `>`'

const configSchema = z.object({ architecture: z.string(), os: z.string() })

export async function openArchive(name: string): Promise<OpenedArchive> {
  const archiveError = (reason: string, hint = SAVE_HINT): UsageError =>
    new UsageError(`${name} ${reason}`, hint)

  const { read, images } = await readArchiveContent(name).catch((error: unknown) => {
    throw archiveError(
      errorCode(error) === 'ENOENT' ? 'does not exist' : `is not an image archive: ${errorText(error)}`,
    )
  })

  const platforms = new Map<string, string[]>()
  // Keep only fully qualified image names, because Kubernetes cannot find an image imported under a short name.
  const fullyNamedImages = images.filter(({ image }) => image === fullImageName(image))
  for (const { image, configs } of fullyNamedImages) {
    const validConfigs = configs.flatMap((config) => configSchema.safeParse(config).data ?? [])
    // An image needs at least one real platform. Entries with the OS `unknown` are only buildx attestations.
    if (validConfigs.every(({ os }) => os === 'unknown')) {
      throw archiveError(
        `is incomplete: it lacks the configuration or the layers of ${image}`,
        'pull or build the image again, and then save it again',
      )
    }
    for (const { architecture } of validConfigs.filter(({ os }) => os === 'linux')) {
      platforms.set(image, [...(platforms.get(image) ?? []), architecture])
    }
  }

  const shortName = fullyNamedImages.length === 0 ? images[0]?.image : undefined
  if (shortName === '') throw archiveError('has an image without a name')
  if (shortName !== undefined) {
    throw archiveError(
      `names its image ${shortName}, but Kubernetes needs the full name`,
      'save the image with its registry and tag, such as docker.io/library/shop:1.5',
    )
  }
  if (platforms.size === 0) throw archiveError('has no image for Linux')

  const file: ImageFile = { name, form: 'app', isInDisk: false, read }
  const content = {
    images: [...platforms.keys()],
    architectures: [...new Set([...platforms.values()].flat())],
  }
  const archive = archiveSchema.safeParse({ ...content, ...(await measureImage(file)) }).data
  if (archive === undefined) {
    throw archiveError(`has more than ${ARCHIVE_IMAGES_MAX} images, or a name that is not valid`)
  }
  return { file, archive, platforms }
}

async function readArchiveContent(path: string) {
  // Require a regular file, because the archive is read several times, which is impossible with a pipe.
  if (!(await stat(path)).isFile()) throw new Error('it is not a file')
  const encryptionTool = detectNonSopsEncryption(await buffer(createReadStream(path, { end: 255 })))
  if (encryptionTool !== null) throw new Error(`it is encrypted with ${encryptionTool.name}`)

  const read = await unpackedReader(path)
  const files = await readImageArchive(Readable.from(read()), async ({ header, body }) =>
    header.size > DOCUMENT_BYTES_MAX ? null : jsonOrNull(await text(body)),
  )
  return { read, images: listArchiveImages(files) }
}
