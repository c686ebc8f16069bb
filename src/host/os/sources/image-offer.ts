/**
 * Prepares a container image, archive or directory for a rollout. The machine that receives the command resolves the
 * tag to a digest once for the whole cluster. For file-based slots, it also builds the file system image that the other
 * machines download. Update tools that pull containers get the pinned reference instead.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { ARTEFACT_BYTES_MAX } from '../../../core/file-sources.ts'
import type { OsRelease as OsTarget } from '../../../core/plan/os.ts'
import { type Content, UNUSED_UPLOAD_TTL_MS } from '../../downloads/content.ts'
import { fileTooLargeError } from '../../downloads/errors.ts'
import { readImageFormat } from '../images/image-format.ts'
import { type MinisignKey, parseSignature, verifyReference } from '../images/minisign.ts'
import { platformArchitecture } from '../images/oci.ts'
import {
  type PrepareOptions,
  type PrepareRequest,
  prepareImage,
  withContainer,
} from '../images/prepare-image.ts'
import { DOCKER_HUB, type ImageReference, parseReference } from '../images/registry/reference.ts'
import { resolveContainer } from '../images/registry/resolve.ts'
import { SlotError } from '../slot-engine.ts'
import type { SlotKind } from '../slot-settings.ts'
import type { Conversions, ConvertedImage } from './conversions.ts'
import { parseSource } from './image-source.ts'
import { checkNativeReference, nameOfNativeReference, nativeReference } from './native-reference.ts'
import { parseUploadChecksum, type UploadRequest } from './upload-requests.ts'

export interface OfferRequest {
  /** Where the OS image comes from, such as a URL, `oci:REFERENCE`, `ref:VERSION`, `bundle:NAME` or `upload:SHA256`. */
  readonly source: string
  /** The OCI names of the requested architectures. If empty, an image is built for this machine's architecture. */
  readonly architectures: readonly string[]
  readonly signature: string | null
  /** Converts a container image again although it has failed in this cluster. */
  readonly retry?: true | undefined
}

export type ImageOffer = Pick<OsTarget, 'version' | 'images'>

export interface OfferOptions extends Omit<PrepareOptions, 'ensure'> {
  /** This machine's update mechanism. The other machines are assumed to use the same, or `kairos` if it is `none`. */
  readonly kind: SlotKind
  readonly content: Pick<Content, 'adoptLocal'>
  readonly conversions: Conversions
  findBundledImage?(name: string): Promise<{
    readonly file: OfferedFile & { readonly what: string }
    readonly path: string
  } | null>
  findUpload?(sha256: string): Promise<{ readonly path: string; readonly size: number }>
  /** Pins a mutable reference, such as a branch, to its current commit. Absent if the update tool cannot do so. */
  pin?(ref: string): Promise<string>
}

/** The update mechanisms that pull a container image from a registry by themselves. */
const REFERENCE_KINDS: ReadonlySet<SlotKind> = new Set([
  'bootc',
  'rpm-ostree',
  'atomic',
  'kairos-agent',
  'talos',
  'ros',
  'transactional-update',
  'exec',
])
/** The update mechanisms that can also install a container image from an archive file. */
const ARCHIVE_KINDS: ReadonlySet<SlotKind> = new Set(['bootc', 'rpm-ostree', 'kairos-agent'])
const IMAGES_MAX = 8

/** Turns the source of an upgrade into the version and images that a rollout distributes. */
export async function offerImage(request: OfferRequest, options: OfferOptions): Promise<ImageOffer> {
  const ref = nativeReference(request.source)
  if (ref !== null) return await offerNative(ref, request, options)

  const bundleName = /^bundle:(.+)$/.exec(request.source)?.[1]
  if (bundleName !== undefined) return await offerBundled(bundleName, request, options)

  const sha256 = parseUploadChecksum(request.source)
  if (sha256 !== undefined && options.findUpload !== undefined) {
    const { path, size } = await options.findUpload(sha256)
    const isContainer = (await readImageFormat(path)) === 'container'
    return await offerShared(
      { path, sha256, size, isContainer, arch: request.architectures[0] ?? null },
      request,
      options,
    )
  }

  const source = parseSource(request.source)
  if (source.kind === 'address') {
    throw new SlotError(
      'MUSTER_E_SLOT_DIGEST',
      'an image URL requires a digest to verify the download',
      'use URL@sha256:DIGEST, with the digest that `sha256sum IMAGE` prints',
    )
  }

  if (REFERENCE_KINDS.has(options.kind) && source.kind === 'registry') {
    return await offerReference(source.reference, request, options)
  }
  // A machine without an update mechanism (`none`) builds file system images too, for the machines that have slots.
  if (options.kind !== 'kairos' && options.kind !== 'none') {
    throw unsupportedSource(options.kind, request.source)
  }
  // Only a file can have a signature already. Any other source is built into a file, which the user must sign first.
  if (options.keys.length > 0 && source.kind !== 'file') {
    throw await buildImageAndSigningError(request, options)
  }
  return await offerPrepared(request, source.kind === 'registry' ? source.reference : null, options)
}

const unsupportedSource = (kind: SlotKind, source: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_UNSUPPORTED',
    `this machine’s OS update mechanism (${kind}) cannot use an image from ${source}`,
    'docs/operating-systems.md lists the image sources that each operating system supports',
  )

async function offerBundled(name: string, request: OfferRequest, options: OfferOptions): Promise<ImageOffer> {
  const bundled = (await options.findBundledImage?.(name)) ?? null
  if (bundled === null) {
    throw new SlotError(
      'MUSTER_E_SLOT_SOURCE',
      `the OS image ${name} is not in any bundle loaded on this machine`,
      'run the command where you ran `muster bundle load`, or load the bundle here',
    )
  }

  const { path, file } = bundled
  const architectures = file.arch === null ? request.architectures : [file.arch]
  const sharedFile = { ...file, path, isContainer: file.what === 'container' }
  return await offerShared(sharedFile, { ...request, architectures }, options)
}

interface OfferedFile {
  readonly sha256: string
  readonly size: number
  readonly arch: string | null
}

/** An OS image file that is stored on this machine and that other cluster members can already download from it. */
interface SharedFile extends OfferedFile {
  readonly path: string
  readonly isContainer: boolean
}

async function offerShared(
  file: SharedFile,
  request: OfferRequest,
  options: OfferOptions,
): Promise<ImageOffer> {
  const { path, isContainer, sha256: digest, arch, size } = file
  if (options.kind === 'kairos' || options.kind === 'none') {
    return await offerImage({ ...request, source: `${isContainer ? 'ocifile' : 'file'}:${path}` }, options)
  }

  if (isContainer && !ARCHIVE_KINDS.has(options.kind)) throw needsRegistryError(options.kind)
  return { version: null, images: [{ digest, arch, size, source: null, signature: request.signature }] }
}

const needsRegistryError = (kind: SlotKind): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_UNSUPPORTED',
    `this machine’s OS update tool (${kind}) can pull container images only from a registry, not from a file`,
    'set up a registry at the site, and configure the update tool to use it',
  )

/** The update mechanisms that install a file in their own format, such as a RAUC bundle. */
const FILE_KINDS: ReadonlySet<SlotKind> = new Set(['rauc', 'flatcar', 'exec'])

/** Rejects an unsupported or unsigned file before the user uploads gigabytes of data. */
export function validateUpload(
  { form, isSigned }: UploadRequest,
  { kind, keys }: Pick<OfferOptions, 'kind' | 'keys'>,
): void {
  const usesFileSystemImages = kind === 'kairos' || kind === 'none'
  if (form === 'container' && !usesFileSystemImages && !ARCHIVE_KINDS.has(kind)) {
    throw needsRegistryError(kind)
  }
  if (form === 'other' && (usesFileSystemImages || ARCHIVE_KINDS.has(kind))) {
    throw new SlotError(
      'MUSTER_E_SLOT_UNSUPPORTED',
      'the file is neither a container archive, a disk image nor an ext file system image',
      'if the file is compressed with xz, bzip2 or zip, unpack it first: muster unpacks only gzip and zstd',
    )
  }
  const acceptsFile = usesFileSystemImages ? form === 'file-system' : FILE_KINDS.has(kind)
  if (form !== 'container' && !acceptsFile) {
    throw unsupportedSource(kind, 'a file of this type')
  }

  if (keys.length === 0) return
  if (form === 'container' && usesFileSystemImages) {
    throw new SlotError(
      'MUSTER_E_SLOT_SIGNATURE',
      'os.keys requires a signed file system image, but the source is a container image',
      'create the file system image with `muster image make` and `muster image extract`, sign it, and upgrade with that file',
    )
  }
  if (!isSigned) {
    throw new SlotError(
      'MUSTER_E_SLOT_SIGNATURE',
      'the file is not signed, and os.keys requires a signature',
      'sign the file with `minisign -S -m FILE`, and add --signature FILE.minisig',
    )
  }
}

async function offerNative(
  ref: string,
  { source, architectures }: OfferRequest,
  { kind, keys, pin }: OfferOptions,
): Promise<ImageOffer> {
  checkNativeReference(kind, ref)
  if (keys.length > 0) throw unsignableError(source)
  if (architectures.length > 0) {
    throw new SlotError(
      'MUSTER_E_SLOT_ARCHITECTURE',
      `cannot select an architecture for ${source}, because each machine’s OS update tool selects the matching image`,
      'omit --arch and any ARCH= prefix',
    )
  }

  const pinned = (await pin?.(ref)) ?? ref
  const { digest, version } = nameOfNativeReference(kind, pinned, new Date())
  // Every machine must install the same OSTree commit. Plain ostree gets the commit as part of the reference
  // (`BRANCH@COMMIT`), whereas rpm-ostree gets it separately, in `digest`.
  const reference = kind === 'ostree' ? pinned : ref
  return {
    version,
    images: [{ digest, arch: null, size: null, source: `ref:${reference}`, signature: null }],
  }
}

export const unsignableError = (source: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_SIGNATURE',
    `os.keys requires a signature, and ${source} cannot be signed, because it has no digest`,
    'specify an image with its digest. Alternatively, remove os.keys to rely on the OS update tool’s own verification',
  )

async function offerReference(
  reference: ImageReference,
  { architectures, signature }: OfferRequest,
  options: OfferOptions,
): Promise<ImageOffer> {
  const resolved = await resolveContainer(reference, options)
  const chosenImages = resolved.images.filter(
    ({ architecture }) => architectures.length === 0 || architectures.includes(architecture),
  )
  const missingArchitecture = architectures.find(
    (requested) => !chosenImages.some(({ architecture }) => architecture === requested),
  )
  if (missingArchitecture !== undefined || chosenImages.length === 0) {
    const availableArchitectures = resolved.images.map(({ architecture }) => architecture).join(', ')
    throw new SlotError(
      'MUSTER_E_SLOT_ARCHITECTURE',
      `${formatReference(reference)} has no image for ${missingArchitecture ?? 'any machine'}, only for ${availableArchitectures || 'none'}`,
      'build the image for this architecture too',
    )
  }

  if (options.keys.length > 0) checkSigned(formatReference(reference), chosenImages, signature, options.keys)
  const images = chosenImages.slice(0, IMAGES_MAX).map(({ architecture, digest }) => ({
    digest,
    arch: architecture,
    size: null,
    source: formatPinnedSource(reference, digest),
    signature,
  }))
  return { version: resolved.version, images }
}

/** Verifies an OS image's signature up front, so that no rollout starts with an image that every machine rejects. */
function checkSigned(
  name: string,
  chosenImages: readonly { readonly architecture: string; readonly digest: string }[],
  signature: string | null,
  keys: readonly MinisignKey[],
): void {
  const [image, ...otherImages] = chosenImages
  if (image === undefined) return
  if (signature !== null && otherImages.length === 0) {
    verifyReference(image.digest, parseSignature(signature), keys)
    return
  }

  const { architecture, digest } = image
  throw new SlotError(
    'MUSTER_E_SLOT_SIGNATURE',
    signature === null
      ? `${name} is not signed, and os.keys requires a signature`
      : `a signature covers only one image, and ${name} has ${chosenImages.length} images`,
    `to sign the ${architecture} image, run \`echo sha256:${digest} >os.digest && minisign -S -m os.digest\`, then pass --arch ${architecture} --signature os.digest.minisig`,
  )
}

/**
 * Handles an upgrade that lacks a required signature: builds the OS image, and returns an error that asks the user to
 * sign that file. The file is kept, because a second build would differ and would not match the signature.
 */
async function buildImageAndSigningError(
  { source, architectures, retry }: OfferRequest,
  options: OfferOptions,
): Promise<SlotError> {
  const [architecture = platformArchitecture(options.arch)] = architectures
  const { path } = await convertOnce(
    { source, digest: null, signature: null, version: null, retry },
    {
      ...options,
      directory: join(options.directory, 'to-sign'),
      keys: [],
      arch: nodeArchitecture(architecture),
    },
  )

  if (path === null) {
    return new SlotError(
      'MUSTER_E_SLOT_SIGNATURE',
      `os.keys requires a signature, but the machines already run ${source}`,
      'there is nothing to sign or change',
    )
  }
  return new SlotError(
    'MUSTER_E_SLOT_SIGNATURE',
    `os.keys requires a signature: muster built an image from ${source} for you to sign, and saved it as ${path} on this machine`,
    `run \`minisign -S -m FILE\` on the computer that has the signing key, then on this machine run \`muster upgrade file:${path} --signature FILE.minisig\``,
  )
}

/** Prepares a file system image for each architecture, and stores it for the other machines to download. */
async function offerPrepared(
  { source, architectures, signature, retry }: OfferRequest,
  reference: ImageReference | null,
  options: OfferOptions,
): Promise<ImageOffer> {
  const { content, arch } = options
  const directory = join(options.directory, 'offered')

  // Resolve the container tag to a digest once, so that the images for all CPU architectures have the same release.
  const rootDigest = reference === null ? null : (await resolveContainer(reference, options)).digest
  const pinned = reference === null || rootDigest === null ? null : formatPinnedSource(reference, rootDigest)

  const images: ImageOffer['images'] = []
  let version: string | null = null
  const targetArchitectures = architectures.length > 0 ? architectures : [platformArchitecture(arch)]
  for (const architecture of targetArchitectures.slice(0, IMAGES_MAX)) {
    const converted = await convertOnce(
      { source: pinned ?? source, digest: rootDigest, signature, version: null, retry },
      { ...options, directory, arch: nodeArchitecture(architecture) },
    )
    const { path, digest, size } = converted
    if (size > ARTEFACT_BYTES_MAX) throw fileTooLargeError(source, size)

    if (path !== null) await content.adoptLocal(path, UNUSED_UPLOAD_TTL_MS)
    if (path?.startsWith(`${directory}/`)) await rm(path, { force: true })

    version ??= converted.version
    // Label the image with its CPU architecture only if the user listed architectures. Null matches every machine.
    const arch = architectures.length === 0 ? null : architecture
    images.push({ digest, arch, size, source: pinned, signature })
  }
  return { version, images }
}

/** Prepares a file system image. For a container image, reuses the result of an earlier conversion in the cluster. */
async function convertOnce(
  request: PrepareRequest & Pick<OfferRequest, 'retry'>,
  { conversions, ...options }: OfferOptions,
): Promise<ConvertedImage> {
  const prepareOptions: PrepareOptions = {
    ...options,
    ensure: () =>
      Promise.reject(new RangeError('an image cannot be fetched from peers while it is being prepared')),
  }

  const source = parseSource(request.source)
  if (source.kind !== 'registry' && source.kind !== 'archive' && source.kind !== 'layout') {
    return await prepareImage(request, prepareOptions)
  }
  return await withContainer(source, request, prepareOptions, async (container) => {
    const earlierResult = await conversions.find(container, request.retry === true, options.signal)
    if (earlierResult !== null) return earlierResult

    const { path, digest, size, version } = await container.convert()
    conversions.remember([{ container: container.id, digest, size, version }])
    return { path, digest, size, version }
  })
}

/** Formats a reference that is pinned to a digest. The tag is kept for readability. */
function formatPinnedSource(
  { registry, repository, target, digest }: ImageReference,
  pinned: string,
): string {
  const host = registry === DOCKER_HUB ? 'docker.io' : registry
  const tag = digest === null ? `:${target}` : ''
  return `docker://${host}/${repository}${tag}@sha256:${pinned}`
}

const formatReference = ({ registry, repository, target }: ImageReference): string =>
  `${registry}/${repository}:${target}`

function nodeArchitecture(architecture: string): string {
  const names: Readonly<Record<string, string>> = { amd64: 'x64', '386': 'ia32' }
  return names[architecture] ?? architecture
}

/** Converts an image source to the notation of the system's update tool. */
export function buildToolReference(kind: SlotKind, source: string): string {
  const ref = nativeReference(source)
  if (ref !== null) return checkNativeReference(kind, ref)

  const withoutScheme = source.replace(/^docker:\/\//, '')
  if (withoutScheme === source || !REFERENCE_KINDS.has(kind) || parseReference(withoutScheme) === null) {
    throw unsupportedSource(kind, source)
  }

  // Reduce NAME:TAG@DIGEST to NAME@DIGEST, because most update tools do not accept both a tag and a digest.
  const pinned = withoutScheme.replace(/:[\w.-]+@/, '@')
  switch (kind) {
    case 'rpm-ostree':
    case 'atomic':
      return `ostree-unverified-registry:${pinned}`
    case 'kairos-agent':
      return `oci:${pinned}`
    case 'talos':
    case 'ros':
      return withoutScheme
    default:
      return pinned
  }
}
