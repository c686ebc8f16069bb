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
import { imageFormAt } from './image-form.ts'
import { type OciDescriptor, severalImages } from './oci.ts'
import { type ImageBlobs, requireSmall, taggedRoot } from './registry/blobs.ts'

interface StoredBlob {
  readonly digest: string
  readonly size: number
}

export async function archiveBlobs(
  path: string,
  work: string,
  tag: string | null = null,
): Promise<ImageBlobs> {
  const name = `the archive ${path}`
  await mkdir(work, { recursive: true })
  const kept = await unpack(path, work, name)
  const at = (digest: string): string => join(work, digest.slice('sha256:'.length))
  const sizes = new Map([...kept.values()].map(({ digest, size }) => [digest, size]))

  const file = async ({ digest, size }: OciDescriptor): Promise<string> => {
    if (sizes.get(digest) === size) return at(digest)
    throw badArchive(name, `it has no file with the digest ${digest} and ${size} bytes`)
  }

  return {
    name,
    root: async () => {
      const index = kept.get('index.json')
      if (index !== undefined) {
        const bytes = await readFile(at(index.digest))
        return tag === null ? bytes : taggedRoot(bytes, tag, name)
      }
      const docker = kept.get('manifest.json')
      if (docker === undefined) throw badArchive(name, 'it has neither index.json nor manifest.json')
      return manifestOf(await readFile(at(docker.digest)), kept, name)
    },
    document: async (descriptor) => readFile(await file(requireSmall(descriptor, name))),
    file,
  }
}

function manifestOf(bytes: Uint8Array, kept: ReadonlyMap<string, StoredBlob>, name: string): Uint8Array {
  const parsed = dockerManifestSchema.safeParse(jsonOrNull(Buffer.from(bytes).toString('utf8')))
  if (!parsed.success) throw badArchive(name, `manifest.json: ${z.prettifyError(parsed.error)}`)
  if (parsed.data.length > 1) throw severalImages(name, parsed.data.length)
  const [image] = parsed.data
  if (!image?.Layers?.length) throw badArchive(name, 'manifest.json lists no layers')

  const of = (file: string): StoredBlob => {
    const found = kept.get(file)
    if (found === undefined) throw badArchive(name, `it has no file ${file}`)
    return found
  }

  return Buffer.from(JSON.stringify({ config: of(image.Config), layers: image.Layers.map(of) }))
}

async function unpack(path: string, work: string, name: string): Promise<Map<string, StoredBlob>> {
  try {
    return await readImageArchive(createReadStream(path), ({ body }) => keep(body, work))
  } catch (error) {
    if (errorCode(error) !== null) throw error
    if ((await imageFormAt(path)) === 'container') throw badArchive(name, errorText(error))
    throw badArchive(name, 'it is not a tar archive. If it is compressed, unpack it first')
  }
}

async function keep(body: AsyncIterable<Uint8Array>, work: string): Promise<StoredBlob> {
  const hash = createHash('sha256')
  const temporary = join(work, 'unnamed')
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
  await rename(temporary, join(work, hex))
  return { digest: `sha256:${hex}`, size }
}

const badArchive = (name: string, why: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `${name} contains no container image: ${why}`,
    'create the archive with `docker save` or `skopeo copy … oci-archive:FILE`',
  )
