/** Parses the images that `muster upgrade` accepts: local files, URLs and references. */

import { existsSync, readFileSync } from 'node:fs'
import { errorText } from '../../core/base/error-text.ts'
import { imageOf, type OsRelease } from '../../core/plan/os.ts'
import { type ImageFile, type measure, openImageFile } from '../../tools/disk-images/image-file.ts'
import { UsageError } from '../framework/errors.ts'
import type { StartOptions, UpgradeOptions } from './upgrade-options.ts'

type Image = OsRelease['images'][number]

export interface FileToSend {
  readonly measured?: Awaited<ReturnType<typeof measure>>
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
  words: readonly string[],
  options: UpgradeOptions,
): Promise<ImageArguments> {
  const signatures = readSignatures(options.signature ?? [], words)
  const [first] = words
  const source = words.length === 1 && first !== undefined && needsDaemon(first) ? first : null
  const files = words.some(isPath) ? await filesToSend(words, signatures, options) : []
  const isGiven = source === null && files.length === 0
  if (source === null && files.length !== 1 && options.arch !== undefined) {
    throw new UsageError(
      '--arch requires a container image',
      'omit --arch, and write the architecture before each image file or URL, such as arm64=os.img',
    )
  }
  const images = isGiven ? words.map((word, i) => parseImage(word, signatures[i] ?? null)) : []
  return { images, source, signature: signatures[0] ?? null, files }
}

export const ARCHITECTURE = /^([a-z0-9]{1,32})=/

/** Whether an argument is a local path: either the file exists, or the argument looks like a path. */
function isPath(word: string): boolean {
  const path = word.replace(ARCHITECTURE, '')
  if (needsDaemon(path) || /^(https?|file|docker-archive|oci-archive):/.test(path)) return false
  return existsSync(path) || /^\.{0,2}\/|\.(img|tar|gz|tgz|zst|raucb)$/.test(path)
}

export async function filesToSend(
  words: readonly string[],
  signatures: readonly string[],
  { arch = [] }: StartOptions,
): Promise<FileToSend[]> {
  const named = words.map((word) => ARCHITECTURE.exec(word)?.[1])
  if (
    words.length > 1 &&
    (!words.every(isPath) || named.includes(undefined) || new Set(named).size < words.length)
  ) {
    throw new UsageError(
      'multiple images must be either all files or all URLs, with one image per architecture',
      'for example: amd64=shop-12.img arm64=shop-12-arm64.img',
    )
  }
  const files: FileToSend[] = []
  for (const [i, word] of words.entries()) {
    const file = await openImageFile(word.replace(ARCHITECTURE, ''))
    files.push({
      file,
      architectures: named[i] === undefined ? arch : [named[i]],
      signature: signatures[i] ?? null,
    })
  }
  return files
}

/**
 * Whether an OS image argument, such as `docker://NAME:TAG`, must be resolved by the daemon before a rollout can use
 * it.
 */
const needsDaemon = (word: string): boolean =>
  /^(?:docker|oci|ocifile|ocidir|dir|ref|bundle):/.test(word) ||
  (word.startsWith('file:') && !word.includes('@sha256:'))

/** Matches a k3s or k0s version, such as v1.33.10+k3s1. */
const RELEASE = /^v?\d+\.\d+(\.\d+)?(\+k[03]s\S*)?$/

export function parseImage(word: string, signature: string | null): Image {
  const image = imageOf(word, signature)
  if (image !== null) return image
  if (RELEASE.test(word)) {
    throw new UsageError(
      `${JSON.stringify(word)} is a version of Kubernetes, not an image of an operating system`,
      'use `muster k3s upgrade VERSION` or `muster k0s upgrade VERSION`',
    )
  }
  if (needsDaemon(word)) {
    throw new UsageError(
      `${JSON.stringify(word)} must be the only image, because this kind of source cannot be combined with others`,
      'remove the other images from the command; for a multi-architecture container image, select the architectures with --arch',
    )
  }
  throw new UsageError(
    `${JSON.stringify(word)} is not an image`,
    'specify the path of a file on this computer, or docker://REGISTRY/NAME:TAG for a container image. For a download, use [ARCH=]URL@sha256:DIGEST with the digest that `sha256sum IMAGE` prints. To pass a version or name to the OS’s own update tool, use ref:WORDS',
  )
}

export function readSignatures(signatures: readonly string[], words: readonly string[]): string[] {
  if (signatures.length > 0 && signatures.length !== words.length) {
    throw new UsageError(
      `the number of images (${words.length}) does not match the number of signatures (${signatures.length})`,
      'pass one signature for each image, in the same order as the images',
    )
  }
  return signatures.map(readSignature)
}

function readSignature(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    const why = errorText(error)
    throw new UsageError(`the signature cannot be read: ${why}`, 'check the path of the signature file')
  }
}
