/** Resolves a container image's tag to its top-level digest and the digest for each architecture. */
import { join } from 'node:path'
import { sha256Hex } from '../../../base/files/checksum.ts'
import { parseConfig, parseOciDocument, versionLabelOf } from '../oci.ts'
import type { ImageReference, RegistrySettings } from './reference.ts'
import { registryBlobs } from './registry.ts'

export interface ResolvedImage {
  /** The digest of the image index, or of the manifest if the image has no index. */
  readonly digest: string
  readonly version: string | null
  readonly images: readonly { readonly architecture: string; readonly digest: string }[]
}

export interface ResolveOptions {
  readonly directory: string
  readonly registries: ReadonlyMap<string, RegistrySettings>
  readonly env: Readonly<Record<string, string | undefined>>
  readonly signal: AbortSignal
  readonly backoffMs?: number
}

export async function resolveContainer(
  reference: ImageReference,
  options: ResolveOptions,
): Promise<ResolvedImage> {
  const { directory, registries, env, signal, backoffMs } = options
  const blobs = registryBlobs({
    reference,
    registries,
    workDirectory: join(directory, 'resolved'),
    env,
    signal,
    ...(backoffMs === undefined ? {} : { backoffMs }),
  })

  const root = await blobs.root()
  const digest = sha256Hex(root)
  const document = parseOciDocument(root, blobs.name)
  if (document.kind === 'index') {
    const images = document.manifests.flatMap(({ digest: manifestDigest, platform }) =>
      platform?.os === 'linux' && platform.architecture !== 'unknown'
        ? [{ architecture: platform.architecture, digest: manifestDigest.slice('sha256:'.length) }]
        : [],
    )
    return { digest, version: null, images }
  }

  const config = parseConfig(
    await blobs.document(document.manifest.config),
    `the configuration of ${blobs.name}`,
  )
  return { digest, version: versionLabelOf(config), images: [{ architecture: config.architecture, digest }] }
}
