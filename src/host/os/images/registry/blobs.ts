/** Defines access to a container image's blobs, verified by digest and size, and implements it for OCI layouts. */
import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorText } from '../../../../core/base/error-text.ts'
import { computeFileSha256 } from '../../../base/files/checksum.ts'
import { CONTAINERD_NAME_ANNOTATION, OCI_REF_NAME_ANNOTATION } from '../../../base/files/image-archive.ts'
import { SlotError } from '../../slot-engine.ts'
import { DOCUMENT_BYTES_MAX, type OciDescriptor, parseOciDocument } from '../oci.ts'

export interface ImageBlobs {
  readonly name: string
  /** Returns the top-level index or manifest that the image's tag or digest refers to. */
  root(): Promise<Uint8Array>
  document(descriptor: OciDescriptor): Promise<Uint8Array>
  /** @param onBytes receives the number of bytes so far, if the file must be downloaded */
  file(descriptor: OciDescriptor, onBytes?: (bytes: number) => void): Promise<string>
}

/** Reads blobs from an OCI layout directory (image-spec: image-layout.md). */
export function layoutBlobs(directory: string, tag: string | null): ImageBlobs {
  const name = `the OCI layout ${directory}`

  const file = async (descriptor: OciDescriptor): Promise<string> => {
    const path = join(directory, 'blobs/sha256', descriptor.digest.slice('sha256:'.length))
    await verifyBlobFile(path, descriptor)
    return path
  }

  return {
    name,
    root: async () => {
      const index = await withReadError(readFile(join(directory, 'index.json')), name)
      return tag === null ? index : taggedRoot(index, tag, name)
    },
    document: async (descriptor) => readFile(await file(requireSmallDocument(descriptor, name))),
    file,
  }
}

/** Returns an index with only the entries that have this tag. */
export function taggedRoot(index: Uint8Array, tag: string, name: string): Uint8Array {
  const document = parseOciDocument(index, name)
  const allManifests = document.kind === 'index' ? document.manifests : []
  const manifests = allManifests.filter(
    ({ annotations }) =>
      annotations?.[OCI_REF_NAME_ANNOTATION] === tag ||
      annotations?.[CONTAINERD_NAME_ANNOTATION]?.endsWith(`:${tag}`) === true,
  )
  if (manifests.length > 0) return Buffer.from(JSON.stringify({ manifests }))

  throw new SlotError(
    'MUSTER_E_SLOT_SOURCE',
    `${name} has no image with the tag ${tag}`,
    'specify a tag listed in index.json, or omit the tag if there is only one image',
  )
}

export function requireSmallDocument(descriptor: OciDescriptor, name: string): OciDescriptor {
  if (descriptor.size <= DOCUMENT_BYTES_MAX) return descriptor
  throw new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `the manifest or configuration of ${name} is too large (${descriptor.size} bytes)`,
    'check the image source',
  )
}

export async function verifyBlobFile(path: string, { digest, size }: OciDescriptor): Promise<void> {
  const stats = await withReadError(stat(path), path)
  const isIntact = stats.size === size && `sha256:${await computeFileSha256(path)}` === digest
  if (!isIntact) throw digestMismatchError(path, digest)
}

export const digestMismatchError = (subject: string, digest: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_DIGEST',
    `${subject} does not match its digest ${digest}`,
    'the image is damaged or was changed: fetch it again',
  )

async function withReadError<T>(operation: Promise<T>, name: string): Promise<T> {
  try {
    return await operation
  } catch (error) {
    throw new SlotError(
      'MUSTER_E_SLOT_SOURCE',
      `${name} cannot be read: ${errorText(error)}`,
      'check the path, and whether the image is complete',
      { cause: error },
    )
  }
}
