/** Downloads and verifies a rollout's OS image, or verifies the reference that the system's update tool will pull. */
import { ARTEFACT_BYTES_MAX, type Artefact } from '../../../core/file-sources.ts'
import type { OsRelease } from '../../../core/plan/os.ts'
import type { EnsureOptions, Progress } from '../../downloads/content.ts'
import { fileTooLargeError } from '../../downloads/errors.ts'
import { type MinisignKey, parseSignature, verifyReference, verifySignature } from '../images/minisign.ts'
import { platformArchitecture } from '../images/oci.ts'
import { prepareImage } from '../images/prepare-image.ts'
import { type PreparedImage, SlotError, type StageTarget } from '../slot-engine.ts'
import type { SlotKind } from '../slot-settings.ts'
import { buildToolReference, unsignableError } from './image-offer.ts'

interface FetchOptions {
  /** A dedicated working directory with several gigabytes of free space. */
  readonly directory: string
  readonly env: Readonly<Record<string, string | undefined>>
  ensure(artefact: Artefact, options: EnsureOptions): Promise<string>
  readonly keys: readonly MinisignKey[]
  readonly signal: AbortSignal
  readonly progress?: (progress: Progress) => void
  readonly arch?: string
}

export async function fetchImage(target: OsRelease, options: FetchOptions): Promise<PreparedImage> {
  const { directory, env, keys, ensure, signal, arch } = options
  const { digest, signature } = findImage(target, arch)
  const path = await downloadImageFile(target, options)
  return await prepareImage(
    { source: `file:${path}`, digest, signature, version: target.version },
    {
      directory,
      keys,
      registries: new Map(),
      env,
      signal,
      ensure: (artefact) => ensure(artefact, { signal }),
      ...(arch === undefined ? {} : { arch }),
    },
  )
}

/**
 * Prepares the target for a system's own update tool. A file, such as a RAUC bundle, is downloaded and passed on
 * unchanged. Any other source becomes a reference, which the tool downloads and verifies.
 */
export async function fetchForUpdateTool(
  target: OsRelease,
  kind: SlotKind,
  options: FetchOptions,
): Promise<StageTarget> {
  const { keys, arch } = options
  const { digest, size, source, signature } = findImage(target, arch)
  const { version } = target

  if (source !== null && !isUrl(source)) {
    if (keys.length > 0) {
      // Require a pinned digest, because a tag may no longer point to the image that was signed.
      if (!source.endsWith(`@sha256:${digest}`)) throw unsignableError(source)
      if (signature === null) throw unsignedError(`${source} is not signed, and os.keys requires a signature`)
      verifyReference(digest, parseSignature(signature), keys)
    }
    return { digest, version, path: null, size, ref: buildToolReference(kind, source) }
  }

  const path = await downloadImageFile(target, options)
  if (keys.length > 0) {
    if (signature === null) throw unsignedError('the file is not signed, and os.keys requires a signature')
    await verifySignature(path, parseSignature(signature), keys)
  }
  return { digest, version, path, size, ref: null }
}

const isUrl = (source: string | null): boolean => /^(https?|file):/.test(source ?? '')

const unsignedError = (message: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_SIGNATURE',
    message,
    'sign the image with `minisign -S -m FILE`, as described in `muster upgrade --help`',
  )

async function downloadImageFile(
  target: OsRelease,
  { ensure, signal, arch, progress }: FetchOptions,
): Promise<string> {
  const { digest, size, source } = findImage(target, arch)
  if (size !== null && size > ARTEFACT_BYTES_MAX) throw fileTooLargeError(target.version ?? 'the image', size)
  return await ensure(
    // An OS image that a member converted from a container image has no URL, so it is downloaded from peers.
    { sha256: digest, size, url: isUrl(source) ? source : null, name: target.version ?? 'image' },
    { signal, ...(progress === undefined ? {} : { progress }) },
  )
}

function findImage(target: OsRelease, arch: string | undefined): OsRelease['images'][number] {
  const localArchitecture = platformArchitecture(arch)
  const image = target.images.find(
    (candidate) => candidate.arch === null || candidate.arch === localArchitecture,
  )
  if (image !== undefined) return image
  throw new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `the upgrade has no image for ${localArchitecture}, only for ${target.images.map((candidate) => candidate.arch).join(', ')}`,
    'specify an image for every architecture in the cluster',
  )
}
