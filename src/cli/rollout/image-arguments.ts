/** Parses the images that `muster upgrade` accepts: local files, URLs and references. */

import { existsSync, readFileSync } from 'node:fs'
import { errorText } from '../../core/base/error-text.ts'
import { type OsRelease, parseImageReference } from '../../core/plan/os.ts'
import { type ImageFile, type measureImage, openImageFile } from '../../tools/disk-images/image-file.ts'
import { UsageError } from '../framework/errors.ts'
import type { StartOptions, UpgradeOptions } from './upgrade-options.ts'

type Image = OsRelease['images'][number]

export interface FileToSend {
  readonly measurement?: Awaited<ReturnType<typeof measureImage>>
  readonly file: ImageFile
  readonly architectures: readonly string[]
  readonly signature: string | null
}

/** Exactly one of `images`, `source` and `files` has content. */
export interface ImageArguments {
  /** The images that were given with a URL and a digest. */
  readonly images: Image[]
  /** A reference that the daemon must resolve, such as `docker://NAME:TAG`. */
  readonly source: string | null
  readonly signature: string | null
  /** The local files to upload. */
  readonly files: readonly FileToSend[]
}

export async function parseImageArguments(
  args: readonly string[],
  options: UpgradeOptions,
): Promise<ImageArguments> {
  const signatures = readSignatures(options.signature ?? [], args)
  const [firstArg] = args
  const source = args.length === 1 && firstArg !== undefined && needsDaemon(firstArg) ? firstArg : null
  const files = args.some(isPath) ? await openFilesToSend(args, signatures, options) : []
  const areUrls = source === null && files.length === 0
  if (source === null && files.length !== 1 && options.arch !== undefined) {
    throw new UsageError(
      '--arch requires a container image',
      'omit --arch, and write the architecture before each image file or URL, such as arm64=os.img',
    )
  }

  const images = areUrls ? args.map((arg, i) => parseImage(arg, signatures[i] ?? null)) : []
  return { images, source, signature: signatures[0] ?? null, files }
}

export const ARCHITECTURE_PREFIX = /^([a-z0-9]{1,32})=/

/** Whether an argument is a local path: either the file exists, or the argument looks like a path. */
function isPath(arg: string): boolean {
  const path = arg.replace(ARCHITECTURE_PREFIX, '')
  if (needsDaemon(path) || /^(https?|file|docker-archive|oci-archive):/.test(path)) return false
  return existsSync(path) || /^\.{0,2}\/|\.(img|tar|gz|tgz|zst|raucb)$/.test(path)
}

export async function openFilesToSend(
  args: readonly string[],
  signatures: readonly string[],
  { arch = [] }: StartOptions,
): Promise<FileToSend[]> {
  const namedArchitectures = args.map((arg) => ARCHITECTURE_PREFIX.exec(arg)?.[1])
  if (
    args.length > 1 &&
    (!args.every(isPath) ||
      namedArchitectures.includes(undefined) ||
      new Set(namedArchitectures).size < args.length)
  ) {
    throw new UsageError(
      'multiple images must be either all files or all URLs, with one image per architecture',
      'for example: amd64=shop-12.img arm64=shop-12-arm64.img',
    )
  }

  const files: FileToSend[] = []
  for (const [i, arg] of args.entries()) {
    const file = await openImageFile(arg.replace(ARCHITECTURE_PREFIX, ''))
    files.push({
      file,
      architectures: namedArchitectures[i] === undefined ? arch : [namedArchitectures[i]],
      signature: signatures[i] ?? null,
    })
  }
  return files
}

/**
 * Whether an OS image argument, such as `docker://NAME:TAG`, must be resolved by the daemon before a rollout can use
 * it.
 */
const needsDaemon = (arg: string): boolean =>
  /^(?:docker|oci|ocifile|ocidir|dir|ref|bundle):/.test(arg) ||
  (arg.startsWith('file:') && !arg.includes('@sha256:'))

/** Matches a k3s or k0s version, such as v1.33.10+k3s1. */
const KUBERNETES_VERSION_PATTERN = /^v?\d+\.\d+(\.\d+)?(\+k[03]s\S*)?$/

export function parseImage(arg: string, signature: string | null): Image {
  const image = parseImageReference(arg, signature)
  if (image !== null) return image

  if (KUBERNETES_VERSION_PATTERN.test(arg)) {
    throw new UsageError(
      `${JSON.stringify(arg)} is a version of Kubernetes, not an image of an operating system`,
      'use `muster k3s upgrade VERSION` or `muster k0s upgrade VERSION`',
    )
  }
  if (needsDaemon(arg)) {
    throw new UsageError(
      `${JSON.stringify(arg)} must be the only image, because this kind of source cannot be combined with others`,
      'remove the other images from the command; for a multi-architecture container image, select the architectures with --arch',
    )
  }
  throw new UsageError(
    `${JSON.stringify(arg)} is not an image`,
    'specify the path of a file on this computer, or docker://REGISTRY/NAME:TAG for a container image. For a download, use [ARCH=]URL@sha256:DIGEST with the digest that `sha256sum IMAGE` prints. To pass a version or name to the OS’s own update tool, use ref:WORDS',
  )
}

export function readSignatures(signatures: readonly string[], args: readonly string[]): string[] {
  if (signatures.length > 0 && signatures.length !== args.length) {
    throw new UsageError(
      `the number of images (${args.length}) does not match the number of signatures (${signatures.length})`,
      'pass one signature for each image, in the same order as the images',
    )
  }
  return signatures.map(readSignature)
}

function readSignature(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    const reason = errorText(error)
    throw new UsageError(`the signature cannot be read: ${reason}`, 'check the path of the signature file')
  }
}
