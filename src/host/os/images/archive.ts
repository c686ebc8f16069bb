/**
 * Reads a container image from an OCI or `docker save` archive. Files are extracted under their digests, so names and
 * links in the archive cannot cause path traversal.
 */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdir, open, readFile, rename } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { dockerManifestSchema, readImageArchive } from '../../base/files/image-archive.ts'
import { jsonOrNull } from '../../base/files/json.ts'
import { SlotError } from '../slot-engine.ts'
import { readImageFormat } from './image-format.ts'
import { type OciDescriptor, severalImagesError } from './oci.ts'
import { type ImageBlobs, requireSmallDocument, taggedRoot } from './registry/blobs.ts'

interface StoredBlob {
  readonly digest: string
  readonly size: number
}

export async function archiveBlobs(
  path: string,
  workDirectory: string,
  tag: string | null = null,
): Promise<ImageBlobs> {
  const name = `the archive ${path}`
  await mkdir(workDirectory, { recursive: true })
  const storedBlobs = await unpack(path, workDirectory, name)

  const blobPath = (digest: string): string => join(workDirectory, digest.slice('sha256:'.length))
  const sizes = new Map([...storedBlobs.values()].map(({ digest, size }) => [digest, size]))

  const blobFile = async ({ digest, size }: OciDescriptor): Promise<string> => {
    if (sizes.get(digest) === size) return blobPath(digest)
    throw badArchiveError(name, `it has no file with the digest ${digest} and ${size} bytes`)
  }

  return {
    name,
    root: async () => {
      const index = storedBlobs.get('index.json')
      if (index !== undefined) {
        const bytes = await readFile(blobPath(index.digest))
        return tag === null ? bytes : taggedRoot(bytes, tag, name)
      }

      const dockerManifest = storedBlobs.get('manifest.json')
      if (dockerManifest === undefined) {
        throw badArchiveError(name, 'it has neither index.json nor manifest.json')
      }
      return convertDockerManifest(await readFile(blobPath(dockerManifest.digest)), storedBlobs, name)
    },
    document: async (descriptor) => readFile(await blobFile(requireSmallDocument(descriptor, name))),
    file: blobFile,
  }
}

function convertDockerManifest(
  bytes: Uint8Array,
  storedBlobs: ReadonlyMap<string, StoredBlob>,
  name: string,
): Uint8Array {
  const parsed = dockerManifestSchema.safeParse(jsonOrNull(Buffer.from(bytes).toString('utf8')))
  if (!parsed.success) throw badArchiveError(name, `manifest.json: ${z.prettifyError(parsed.error)}`)

  if (parsed.data.length > 1) throw severalImagesError(name, parsed.data.length)
  const [image] = parsed.data
  if (!image?.Layers?.length) throw badArchiveError(name, 'manifest.json lists no layers')

  const requireBlob = (filePath: string): StoredBlob => {
    const blob = storedBlobs.get(filePath)
    if (blob === undefined) throw badArchiveError(name, `it has no file ${filePath}`)
    return blob
  }

  return Buffer.from(
    JSON.stringify({ config: requireBlob(image.Config), layers: image.Layers.map(requireBlob) }),
  )
}

async function unpack(path: string, workDirectory: string, name: string): Promise<Map<string, StoredBlob>> {
  try {
    return await readImageArchive(createReadStream(path), ({ body }) => storeBlob(body, workDirectory))
  } catch (error) {
    if (errorCode(error) !== null) throw error
    if ((await readImageFormat(path)) === 'container') throw badArchiveError(name, errorText(error))
    throw badArchiveError(name, 'it is not a tar archive. If it is compressed, unpack it first')
  }
}

async function storeBlob(body: AsyncIterable<Uint8Array>, workDirectory: string): Promise<StoredBlob> {
  const hash = createHash('sha256')
  const temporary = join(workDirectory, 'unnamed')
  let size = 0
  const file = await open(temporary, 'w', 0o600)

  try {
    for await (const chunk of body) {
      hash.update(chunk)
      size += chunk.length
      await file.writeFile(chunk)
    }
  } finally {
    await file.close()
  }

  const hex = hash.digest('hex')
  await rename(temporary, join(workDirectory, hex))
  return { digest: `sha256:${hex}`, size }
}

const badArchiveError = (name: string, reason: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `${name} contains no container image: ${reason}`,
    'create the archive with `docker save` or `skopeo copy … oci-archive:FILE`',
  )
