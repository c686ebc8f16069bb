/** Writes a container image as an OCI archive, with the registry's own manifests. */
import { createWriteStream } from 'node:fs'
import { pipeline } from 'node:stream/promises'
import { packTar, type TarSource } from 'modern-tar/fs'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import {
  chooseManifest,
  type OciDescriptor,
  type OciDocument,
  parseConfig,
  parseOciDocument,
} from '../../../host/os/images/oci.ts'
import type { ImageBlobs } from '../../../host/os/images/registry/blobs.ts'

/** Fixed metadata makes the archive reproducible. */
const FIXED_METADATA = { mtime: new Date(0), mode: 0o644 }

export async function archiveContainer(
  blobs: ImageBlobs,
  architectures: readonly string[],
  path: string,
  signal: AbortSignal,
): Promise<void> {
  const bytes = await blobs.root()
  const root: OciDescriptor = { digest: computeDigest(bytes), size: bytes.length }
  const entries = new Map<string, TarSource>()

  const addBlob = (digest: string, source: { content: Uint8Array } | { source: string }): void => {
    const target = `blobs/sha256/${digest.slice('sha256:'.length)}`
    const entry: TarSource =
      'content' in source
        ? { type: 'content', target, ...FIXED_METADATA, ...source }
        : { type: 'file', target, ...FIXED_METADATA, ...source }
    entries.set(target, entry)
  }

  addBlob(root.digest, { content: bytes })
  const document = parseOciDocument(bytes, blobs.name)
  const manifests: Extract<OciDocument, { kind: 'manifest' }>['manifest'][] = []
  if (document.kind === 'manifest') {
    manifests.push(document.manifest)
  } else {
    for (const architecture of architectures) {
      const descriptor = chooseManifest(document.manifests, blobs.name, architecture)
      const content = await blobs.document(descriptor)
      addBlob(descriptor.digest, { content })
      const platformDocument = parseOciDocument(content, blobs.name)
      if (platformDocument.kind === 'manifest') manifests.push(platformDocument.manifest)
    }
  }

  for (const { config, layers } of manifests) {
    const content = await blobs.document(config)
    if (document.kind === 'manifest') {
      // An image without an index has one platform. `chooseManifest` throws if it is not the requested one.
      const platform = parseConfig(content, `the configuration of ${blobs.name}`)
      for (const architecture of architectures) {
        chooseManifest([{ ...config, platform }], blobs.name, architecture)
      }
    }
    addBlob(config.digest, { content })
    for (const layer of layers) {
      signal.throwIfAborted()
      addBlob(layer.digest, { source: await blobs.file(layer) })
    }
  }

  const index = { schemaVersion: 2, manifests: [root] }
  const sources: TarSource[] = [
    { type: 'content', target: 'oci-layout', content: '{"imageLayoutVersion":"1.0.0"}', ...FIXED_METADATA },
    { type: 'content', target: 'index.json', content: JSON.stringify(index), ...FIXED_METADATA },
    ...[...entries.values()].toSorted((a, b) => (a.target < b.target ? -1 : 1)),
  ]
  await pipeline(packTar(sources, { concurrency: 1 }), createWriteStream(path), { signal })
}

const computeDigest = (bytes: Uint8Array): string => `sha256:${sha256Hex(bytes)}`
