/** Reads the image names and architectures from a `docker save` or OCI archive. */
import { stat } from 'node:fs/promises'
import { posix } from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import * as z from 'zod'
import { UsageError } from '../../../cli/framework/errors.ts'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { ARCHIVE_IMAGES_MAX, type Archive, archiveSchema } from '../../../core/kubernetes/app-archives.ts'
import { fullImageName } from '../../../core/status/apps/images.ts'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { tarEntries } from '../../../host/base/files/tar.ts'
import { type ImageFile, measure, unpackedReader } from '../../../tools/disk-images/image-file.ts'

export interface GivenArchive {
  readonly file: ImageFile
  readonly archive: Archive
}

const DOCUMENT_BYTES_MAX = 1024 ** 2
/**
 * The hint for creating an image archive. It advises against `>`, because PowerShell's
 * redirection corrupts binary data.
 */
const HOW_TO_SAVE = 'make it with `docker save --output FILE NAME:TAG`, not with `docker export` or `>`'

const dockerSchema = z.array(z.object({ RepoTags: z.array(z.string()).nullish() }))
const indexSchema = z.object({
  manifests: z.array(z.object({ annotations: z.record(z.string(), z.string()).default({}) })),
})
/** Matches Linux image configs only, which skips the attestations that buildx adds with the OS `unknown`. */
const configSchema = z.object({ architecture: z.string(), os: z.literal('linux'), rootfs: z.object({}) })

export async function openArchive(name: string): Promise<GivenArchive> {
  const unfit = (why: string): UsageError => new UsageError(`${name} ${why}`, HOW_TO_SAVE)
  const { read, ...content } = await contentOf(name).catch((error: unknown) => {
    throw unfit(
      errorCode(error) === 'ENOENT' ? 'does not exist' : `is not an image archive: ${errorText(error)}`,
    )
  })
  if (content.architectures.length === 0) throw unfit('has no image for Linux')
  if (content.images.length === 0) throw unfit('has an image without a name')
  const file: ImageFile = { name, form: 'app', isInDisk: false, read }
  const archive = archiveSchema.safeParse({ ...content, ...(await measure(file)) }).data
  if (archive === undefined)
    throw unfit(`has more than ${ARCHIVE_IMAGES_MAX} images, or a name that is not valid`)
  return { file, archive }
}

async function contentOf(
  path: string,
): Promise<Pick<Archive, 'images' | 'architectures'> & Pick<ImageFile, 'read'>> {
  // Require a regular file, because the archive is read several times, which is impossible with a pipe.
  if (!(await stat(path)).isFile()) throw new Error('it is not a file')
  const read = await unpackedReader(path)
  const architectures = new Set<string>()
  let ofDocker: string[] = []
  let ofIndex: string[] | null = null
  for await (const { header, body } of tarEntries(Readable.from(read()))) {
    if (header.size > DOCUMENT_BYTES_MAX) continue
    const document = jsonOrNull(await text(body))
    const name = posix.normalize(header.name)
    if (name === 'manifest.json')
      ofDocker = dockerSchema.parse(document).flatMap(({ RepoTags }) => RepoTags ?? [])
    if (name === 'index.json') ofIndex = indexSchema.parse(document).manifests.flatMap(nameInIndex)
    const config = configSchema.safeParse(document).data
    if (config !== undefined) architectures.add(config.architecture)
  }
  // Prefer the names in the OCI index, as containerd does.
  return {
    read,
    images: [...new Set(ofIndex ?? ofDocker.map(fullImageName))],
    architectures: [...architectures],
  }
}

/**
 * Returns the image's name only if it is fully qualified, because Kubernetes cannot find an image with a short name.
 */
function nameInIndex({ annotations }: z.infer<typeof indexSchema>['manifests'][number]): string[] {
  const name =
    annotations['io.containerd.image.name'] ?? annotations['org.opencontainers.image.ref.name'] ?? ''
  return name === fullImageName(name) ? [name] : []
}
