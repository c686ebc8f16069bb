/** Parses a container image's index, manifest and configuration (OCI image-spec, or Docker's equivalent schema 2). */
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { ociSchemas } from '../../base/files/image-archive.ts'
import { SlotError } from '../slot-engine.ts'

const blobDigestSchema = z.string().regex(/^sha256:[0-9a-f]{64}$/)

const descriptorSchema = z.object({
  mediaType: z.string().max(256).optional(),
  artifactType: z.string().max(256).optional().catch(undefined),
  digest: blobDigestSchema,
  size: z.number().int().min(0),
  platform: z
    .object({
      architecture: z.string().max(64),
      os: z.string().max(64),
      variant: z.string().max(64).optional(),
      'os.features': z.array(z.string()).optional().catch(undefined),
    })
    .optional(),
  annotations: z.record(z.string(), z.string()).optional(),
})
export type OciDescriptor = z.infer<typeof descriptorSchema>

export const hexDigestOf = ({ digest }: OciDescriptor): string => digest.slice('sha256:'.length)

export const totalLayerBytes = (layers: readonly OciDescriptor[]): number =>
  layers.reduce((sum, { size }) => sum + size, 0)

/** The maximum number of layers in an image, or of manifests in an index. Real images have fewer. */
const ENTRIES_MAX = 512

const { indexSchema, manifestSchema } = ociSchemas(z.array(descriptorSchema).min(1).max(ENTRIES_MAX))
export type OciManifest = z.infer<typeof manifestSchema>

/** These fields only cause warnings, so a malformed field is no reason to refuse an image. */
const stringListSchema = z.array(z.string()).nullish().catch(null)

const configSchema = z.object({
  architecture: z.string().max(64),
  os: z.string().max(64),
  config: z
    .object({
      Labels: z.record(z.string(), z.string()).nullish(),
      Env: stringListSchema,
      Cmd: stringListSchema,
      Entrypoint: stringListSchema,
      Volumes: z.record(z.string(), z.unknown()).nullish().catch(null),
    })
    .nullish(),
  rootfs: z.object({ diff_ids: z.array(blobDigestSchema).min(1).max(ENTRIES_MAX) }),
})
export type ImageConfig = z.infer<typeof configSchema>

export type OciDocument =
  | { readonly kind: 'index'; readonly manifests: readonly OciDescriptor[] }
  | { readonly kind: 'manifest'; readonly manifest: OciManifest }

/** The size limit for an image's index, manifest or configuration, which usually has a few kilobytes. */
export const DOCUMENT_BYTES_MAX = 4 * 1024 * 1024

export function parseOciDocument(bytes: Uint8Array, imageName: string): OciDocument {
  const json = parseJson(bytes, imageName)
  const index = indexSchema.safeParse(json)
  if (index.success) return { kind: 'index', manifests: index.data.manifests }

  const manifest = manifestSchema.safeParse(json)
  if (manifest.success) return { kind: 'manifest', manifest: manifest.data }
  throw notAnImageError(imageName, z.prettifyError(manifest.error))
}

export function parseConfig(bytes: Uint8Array, imageName: string): ImageConfig {
  const config = configSchema.safeParse(parseJson(bytes, imageName))
  if (config.success) return config.data
  throw notAnImageError(imageName, z.prettifyError(config.error))
}

/** Converts a Node architecture name (`x64`) to the OCI name (`amd64`). */
export function platformArchitecture(arch: string = process.arch): string {
  const names: Readonly<Record<string, string>> = { x64: 'amd64', ia32: '386' }
  return names[arch] ?? arch
}

/** These annotations mark an index entry that belongs to another entry: its attestation, or its zstd-compressed copy. */
const COMPANION_ANNOTATIONS = ['io.containerd.manifest.subject', 'io.github.containers.compression.zstd']
/** Some tools give a container image the media type of its configuration as the artifact type. */
const IMAGE_TYPES = [
  'application/vnd.oci.image.config.v1+json',
  'application/vnd.docker.container.image.v1+json',
]

/** Returns false for the entries that accompany an image, such as an SBOM or a copy for a special snapshotter. */
function isPlainImage({ artifactType, platform, annotations = {} }: OciDescriptor): boolean {
  if (artifactType !== undefined && !IMAGE_TYPES.includes(artifactType)) return false
  return !platform?.['os.features']?.length && !COMPANION_ANNOTATIONS.some((name) => name in annotations)
}

/**
 * Selects the manifest for a CPU architecture from an OCI image index, and throws if different images could be meant.
 * A manifest that names no platform may be for any. `docker save` lists an image once for each of its tags.
 */
export function chooseManifest(
  manifests: readonly OciDescriptor[],
  imageName: string,
  architecture = platformArchitecture(),
): OciDescriptor {
  const matchingManifests = manifests.filter(
    ({ platform }) =>
      platform === undefined || (platform.os === 'linux' && platform.architecture === architecture),
  )
  const images = matchingManifests.filter(isPlainImage)
  // Without a plain image, settle for any entry that explicitly names this platform.
  const chosen = images[0] ?? matchingManifests.find(({ platform }) => platform !== undefined)

  if (chosen !== undefined) {
    // One image may have a manifest for each CPU variant, such as amd64 and amd64/v3.
    const candidates = images.filter(
      ({ platform }) => !platform || !chosen.platform || platform.variant === chosen.platform.variant,
    )
    const { size } = new Set(candidates.map(({ digest }) => digest))
    if (size > 1) throw severalImagesError(imageName, size)
    return chosen
  }

  const offeredPlatforms = manifests.flatMap(({ platform }) =>
    platform === undefined ? [] : [`${platform.os}/${platform.architecture}`],
  )
  throw new SlotError(
    'MUSTER_E_SLOT_ARCHITECTURE',
    `${imageName} has no image for linux/${architecture}, only for ${offeredPlatforms.join(', ')}`,
    'build the image for this architecture too, or use a different image',
  )
}

export const severalImagesError = (imageName: string, count: number): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `${imageName} contains ${count} different images`,
    'save only one image, with `docker save NAME:TAG`. In an OCI layout, select one with ocidir:PATH:TAG',
  )

/** The image labels that may hold the OS version, in order of preference. */
const VERSION_LABELS = ['org.opencontainers.image.version', 'KAIROS_VERSION', 'version']

export function versionLabelOf(config: ImageConfig): string | null {
  const labels = config.config?.Labels ?? {}
  const label = VERSION_LABELS.find((name) => (labels[name] ?? '') !== '')
  return label === undefined ? null : (labels[label]?.slice(0, 256) ?? null)
}

function parseJson(bytes: Uint8Array, imageName: string): unknown {
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
  } catch (error) {
    throw notAnImageError(imageName, errorText(error))
  }
}

const notAnImageError = (imageName: string, reason: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `${imageName} is not a container image: ${reason}`,
    'check the image source',
  )
