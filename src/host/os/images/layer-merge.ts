/**
 * Moves an extracted layer onto its lower layers (image-spec: layer.md). A layer may write through a lower layer's
 * symlink, such as `lib64` pointing to `usr/lib64`. As in containerd, the symlink is resolved inside the image.
 * Each path is resolved just before its use, because any earlier change can have turned a parent into a symlink.
 *
 * Paths in the image start with a slash. They have one character for each byte, because names need not be UTF-8.
 */
import { lstatSync, readlinkSync, type Stats } from 'node:fs'
import { link, mkdir, readdir, rename, rm, rmdir, utimes } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'

export const WHITEOUT = '.wh.'
const OPAQUE = '.wh..wh..opq'
const LINKS_MAX = 40

export interface HardLink {
  readonly path: string
  readonly target: string
  /** The layer's earlier files with the target's base name. Through a symlink, one of them can be the target. */
  readonly namesakes: readonly string[]
}

export interface ExtractedLayer {
  /** The directory that contains only this layer. */
  readonly upper: string
  /** The directory that contains the lower layers, and receives the result. */
  readonly lower: string
  /** The directories that have an entry in the layer. tar created the others only as parents. */
  readonly directories: ReadonlySet<string>
  /** The hard links whose target is not the path of an extracted file. They are not extracted yet. */
  readonly links: readonly HardLink[]
}

export async function mergeLayer(layer: ExtractedLayer): Promise<void> {
  for (const each of layer.links) await addHardLink(layer, each)
  await applyWhiteouts(layer, '/', true)
  await mergeDirectory(layer, '/')
}

async function addHardLink(layer: ExtractedLayer, { path, target, namesakes }: HardLink): Promise<void> {
  const { upper, lower } = layer
  const directory = mergedDirectory(layer, dirname(encoded(target)))
  const written = namesakes
    .map(encoded)
    .findLast((each) => mergedDirectory(layer, dirname(each)) === directory)
  const file = written === undefined ? locate(lower, encoded(target)) : locate(upper, written)
  const found = statOf(file)
  if (found === undefined || found.isDirectory()) {
    throw new Error(`${path} is a hard link to ${target}, which is not a file in the image`)
  }
  await makeParents(upper, encoded(path))
  await link(file, locate(upper, encoded(path)))
}

/** Returns where the merge puts the contents of a directory of the layer. */
function mergedDirectory(layer: ExtractedLayer, directory: string): string {
  if (directory === '/') return directory
  const path = join(mergedDirectory(layer, dirname(directory)), basename(directory))
  return layer.directories.has(decoded(directory)) ? path : (resolveDirectory(layer.lower, path) ?? path)
}

async function makeParents(root: string, path: string): Promise<void> {
  const parent = dirname(path)
  if (resolveDirectory(root, parent) !== null) return
  await makeParents(root, parent)
  await mkdir(locate(root, parent))
}

/** Whether a directory of the layer adds to what the lower layers have at its path, instead of replacing it. */
function addsToLower({ lower, directories }: ExtractedLayer, path: string): boolean {
  if (resolveDirectory(lower, dirname(path)) === null) return false
  const found = statOf(locate(lower, path))
  return found !== undefined && (found.isDirectory() || !directories.has(decoded(path)))
}

/** Deletes the lower layers' files that whiteouts hide, and the whiteouts themselves. */
async function applyWhiteouts(layer: ExtractedLayer, directory: string, hasLower: boolean): Promise<void> {
  const own = onHost(layer.upper, directory)
  const { atime, mtime } = lstatSync(own)
  for (const name of await readdir(own, 'latin1')) {
    if (!name.startsWith(WHITEOUT)) continue
    if (hasLower) await deleteHidden(layer.lower, directory, name)
    await remove(onHost(layer.upper, directory, name))
    await utimes(own, atime, mtime)
  }
  for (const name of await readdir(own, 'latin1')) {
    const path = join(directory, name)
    const child = onHost(layer.upper, path)
    if (!statOf(child)?.isDirectory()) continue
    await applyWhiteouts(layer, path, hasLower && addsToLower(layer, path))
    // A whiteout does not create its parent directories.
    if (!layer.directories.has(decoded(path)) && (await readdir(child)).length === 0) await rmdir(child)
  }
}

async function deleteHidden(lower: string, directory: string, whiteout: string): Promise<void> {
  const hidden = whiteout.slice(WHITEOUT.length)
  if (['', '.', '..'].includes(hidden)) {
    throw new Error(`the whiteout ${decoded(join(directory, whiteout))} names no file`)
  }
  const parent = resolveDirectory(lower, directory)
  if (parent === null) return
  const names = whiteout === OPAQUE ? await readdir(onHost(lower, parent), 'latin1') : [hidden]
  for (const name of names) await remove(onHost(lower, parent, name))
}

async function mergeDirectory(layer: ExtractedLayer, directory: string): Promise<void> {
  const { upper, lower } = layer
  const own = onHost(upper, directory)
  const { atime, mtime } = lstatSync(own)
  for (const name of await readdir(own, 'latin1')) {
    const path = join(directory, name)
    const from = onHost(upper, path)
    if (statOf(from)?.isDirectory() && addsToLower(layer, path)) {
      await mergeDirectory(layer, path)
    } else {
      const to = locate(lower, path)
      await remove(to)
      await rename(from, to)
    }
  }
  if (!layer.directories.has(decoded(directory))) return await rmdir(own)
  // Node cannot copy extended attributes, so the layer's directory takes over the contents and replaces the lower one.
  const merged = requireDirectory(lower, directory)
  for (const name of await readdir(onHost(lower, merged), 'latin1')) {
    await rename(onHost(lower, merged, name), onHost(upper, directory, name))
  }
  await utimes(own, atime, mtime)
  await rename(own, onHost(lower, merged))
}

/** Returns where a path of the image is on this computer. None of the result's parents in the image is a symlink. */
const locate = (root: string, path: string): Buffer =>
  onHost(root, requireDirectory(root, dirname(path)), basename(path))

function requireDirectory(root: string, path: string): string {
  const found = resolveDirectory(root, path)
  if (found !== null) return found
  throw new Error(`${decoded(path)} is neither a directory nor a symbolic link to a directory in the image`)
}

/** Follows symlinks as if chrooted into `root`. Returns null if the path does not lead to a directory. */
function resolveDirectory(root: string, path: string): string | null {
  let at = '/'
  const ahead = path.split('/')
  for (let links = 0; ahead.length > 0; ) {
    const next = join(at, ahead.shift() ?? '')
    const found = statOf(onHost(root, next))
    if (found?.isDirectory()) {
      at = next
    } else if (found?.isSymbolicLink() && links < LINKS_MAX) {
      links += 1
      const target = readlinkSync(onHost(root, next), 'latin1')
      if (target.startsWith('/')) at = '/'
      ahead.unshift(...target.split('/'))
    } else {
      return null
    }
  }
  return at
}

const encoded = (text: string): string => Buffer.from(text).toString('latin1')
const decoded = (path: string): string => Buffer.from(path, 'latin1').toString()

const onHost = (root: string, ...path: string[]): Buffer =>
  Buffer.from(join(encoded(root), ...path), 'latin1')

const statOf = (file: Buffer): Stats | undefined => lstatSync(file, { throwIfNoEntry: false })
const remove = (file: Buffer): Promise<void> => rm(file, { recursive: true, force: true })
