/**
 * Extracts container image layers on top of each other. GNU tar restores owners, devices, extended attributes and
 * sparse files. It follows symlinks that already exist, so it extracts each layer into an empty directory.
 */
import { createHash, type Hash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { basename, dirname, join, normalize, resolve } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGunzip, createZstdDecompress } from 'node:zlib'
import { pipe } from 'it-pipe'
import type { TarHeader } from 'modern-tar'
import { errorText } from '../../../core/base/error-text.ts'
import { tarEntries } from '../../base/files/tar.ts'
import { runProgram } from '../../base/run-program.ts'
import { explainDenial, likelyDenial } from '../../base/security-policy.ts'
import { SlotError } from '../slot-engine.ts'
import { type ExtractedLayer, type HardLink, mergeLayer, WHITEOUT } from './layer-merge.ts'

/** If the disk fills up in the middle of a write, tar reports only how many bytes it wrote. */
const DISK_FULL = /no space left on device|wrote only \d+ of \d+ bytes/i

interface LayerListing extends Pick<ExtractedLayer, 'directories' | 'links'> {
  /** The entries that tar cannot extract: `links`, whose targets it does not see, and whiteouts below a file. */
  readonly skipped: readonly string[]
}

/** @param diffId the expected digest of the uncompressed layer */
export async function extractLayer(
  path: string,
  diffId: string,
  tree: string,
  name: string,
  signal?: AbortSignal,
): Promise<void> {
  const workDirectory = await mkdtemp(`${tree}-layer-`)
  try {
    const { directories, links, skipped } = await listLayer(readVerifiedHeaders(path, diffId))
    const upper = join(workDirectory, 'root')
    const skipList = join(workDirectory, 'skipped')

    await mkdir(upper)
    await writeFile(skipList, skipped.join('\n'))

    await untar(path, upper, skipList, signal)
    await mergeLayer({ upper, lower: tree, directories, links })
  } catch (error) {
    signal?.throwIfAborted()
    if (DISK_FULL.test(errorText(error))) {
      throw new SlotError(
        'MUSTER_E_SLOT_SPACE',
        `${tree} does not have enough free space to extract the image`,
        'free some space on that file system',
      )
    }
    throw new SlotError(
      'MUSTER_E_SLOT_IMAGE',
      `a layer of ${name} cannot be extracted: ${errorText(error).slice(0, 500)}`,
      'build the image again',
      { cause: error },
    )
  } finally {
    await rm(workDirectory, { recursive: true, force: true })
  }
}

async function listLayer(headers: AsyncIterable<TarHeader>): Promise<LayerListing> {
  const directories = new Set<string>()
  const files = new Set<string>()
  const pathsByName = new Map<string, string[]>()
  const links = new Map<string, HardLink>()
  const skipped: string[] = []

  for await (const { name, type, linkname = '' } of headers) {
    if (normalize(name).split('/').includes('..')) {
      throw new Error(`an entry leads outside the image’s root directory: ${name}`)
    }

    const path = resolve('/', name)
    const target = resolve('/', linkname)
    if (type === 'directory') {
      directories.add(path)
      files.delete(path)
      continue
    }

    if (type === 'link' && !files.has(target)) {
      links.set(path, { path, target, sameNameFiles: [...(pathsByName.get(basename(target)) ?? [])] })
      skipped.push(name)
    } else if (basename(path).startsWith(WHITEOUT) && files.has(dirname(path))) {
      skipped.push(name)
    } else {
      files.add(path)
    }

    const paths = pathsByName.get(basename(path)) ?? []
    paths.push(path)
    pathsByName.set(basename(path), paths)
  }
  return { directories, links: [...links.values()], skipped }
}

async function* readVerifiedHeaders(path: string, diffId: string): AsyncGenerator<TarHeader> {
  const hash = createHash('sha256')
  const entries = pipe(
    await openUncompressed(path),
    (bytes) => hashChunks(bytes, hash),
    (bytes) => Readable.from(bytes, { objectMode: false }),
    tarEntries,
  )

  for await (const { header } of entries) yield header
  const actualDiffId = `sha256:${hash.digest('hex')}`
  if (actualDiffId !== diffId) throw new Error(`its content is ${actualDiffId}, not ${diffId}`)
}

async function* hashChunks(bytes: Readable, hash: Hash): AsyncGenerator<Uint8Array> {
  for await (const chunk of bytes) {
    hash.update(chunk as Uint8Array)
    yield chunk as Uint8Array
  }
  // Append tar's end-of-archive marker, which many layers omit because Go's tar reader does not require it. This cannot
  // hide a truncated layer, because the layer's digest is verified.
  yield new Uint8Array(2 * 512)
}

/** Decompresses a layer. The format is detected by magic number, because media types can be wrong. */
async function openUncompressed(path: string): Promise<Readable> {
  const head: number[] = []
  for await (const chunk of createReadStream(path, { end: 3 })) head.push(...(chunk as Uint8Array))

  const source = createReadStream(path)
  const isGzip = head[0] === 0x1f && head[1] === 0x8b
  const isZstd = head[0] === 0x28 && head[1] === 0xb5 && head[2] === 0x2f && head[3] === 0xfd
  if (!isGzip && !isZstd) return source

  const decompressor = isGzip ? createGunzip() : createZstdDecompress()
  // The pipeline destroys the decompressor with any error, so the consumer sees it.
  pipeline(source, decompressor).catch(() => undefined)
  return decompressor
}

async function untar(
  path: string,
  tree: string,
  skipList: string,
  signal: AbortSignal | undefined,
): Promise<void> {
  const options = ['--numeric-owner', '--same-owner', '-p', '--xattrs', '--xattrs-include=*', '--acls']
  const excludeOptions = ['--anchored', '--no-wildcards', `--exclude-from=${skipList}`]
  const result = await runProgram('tar', ['-x', '-f', '-', '-C', tree, ...options, ...excludeOptions], {
    input: await openUncompressed(path),
    env: { LC_ALL: 'C' },
    signal,
  })

  // Fail if AppArmor stopped tar from setting file capabilities. tar only warns, but the OS image would be broken.
  if (result.ok && likelyDenial('tar', result.stderr)?.module === 'AppArmor') {
    throw new Error(explainDenial('tar', result.stderr))
  }
  if (!result.ok) throw new Error(result.why)
}
