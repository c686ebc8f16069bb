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
const OPAQUE_WHITEOUT = '.wh..wh..opq'
const SYMLINKS_MAX = 40

export interface HardLink {
  readonly path: string
  readonly target: string
  /** The layer's earlier files with the target's base name. Through a symlink, one of them can be the target. */
  readonly sameNameFiles: readonly string[]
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
  for (const hardLink of layer.links) await addHardLink(layer, hardLink)
  await applyWhiteouts(layer, '/', true)
  await mergeDirectory(layer, '/')
}

async function addHardLink(layer: ExtractedLayer, { path, target, sameNameFiles }: HardLink): Promise<void> {
  const { upper, lower } = layer
  const directory = mergedDirectory(layer, dirname(toByteString(target)))
  const targetInLayer = sameNameFiles
    .map(toByteString)
    .findLast((namesake) => mergedDirectory(layer, dirname(namesake)) === directory)
  const file =
    targetInLayer === undefined ? locate(lower, toByteString(target)) : locate(upper, targetInLayer)

  const stats = statOf(file)
  if (stats === undefined || stats.isDirectory()) {
    throw new Error(`${path} is a hard link to ${target}, which is not a file in the image`)
  }

  await makeParents(upper, toByteString(path))
  await link(file, locate(upper, toByteString(path)))
}

/** Returns where the merge puts the contents of a directory of the layer. */
function mergedDirectory(layer: ExtractedLayer, directory: string): string {
  if (directory === '/') return directory
  const path = join(mergedDirectory(layer, dirname(directory)), basename(directory))
  return layer.directories.has(fromByteString(directory))
    ? path
    : (resolveDirectory(layer.lower, path) ?? path)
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
  const stats = statOf(locate(lower, path))
  return stats !== undefined && (stats.isDirectory() || !directories.has(fromByteString(path)))
}

/**
 * Deletes the lower layers' files that whiteouts hide, and the whiteouts themselves.
 * @param hasLower whether the directory adds to a directory of the lower layers
 */
async function applyWhiteouts(layer: ExtractedLayer, directory: string, hasLower: boolean): Promise<void> {
  const upperDirectory = hostPath(layer.upper, directory)
  const { atime, mtime } = lstatSync(upperDirectory)

  for (const name of await readdir(upperDirectory, 'latin1')) {
    if (!name.startsWith(WHITEOUT)) continue
    if (hasLower) await deleteHidden(layer.lower, directory, name)
    await remove(hostPath(layer.upper, directory, name))
    await utimes(upperDirectory, atime, mtime)
  }

  for (const name of await readdir(upperDirectory, 'latin1')) {
    const path = join(directory, name)
    const child = hostPath(layer.upper, path)
    if (!statOf(child)?.isDirectory()) continue
    await applyWhiteouts(layer, path, hasLower && addsToLower(layer, path))
    // A whiteout does not create its parent directories.
    if (!layer.directories.has(fromByteString(path)) && (await readdir(child)).length === 0) {
      await rmdir(child)
    }
  }
}

async function deleteHidden(lower: string, directory: string, whiteout: string): Promise<void> {
  const hiddenName = whiteout.slice(WHITEOUT.length)
  if (['', '.', '..'].includes(hiddenName)) {
    throw new Error(`the whiteout ${fromByteString(join(directory, whiteout))} names no file`)
  }

  const parent = resolveDirectory(lower, directory)
  if (parent === null) return
  const names = whiteout === OPAQUE_WHITEOUT ? await readdir(hostPath(lower, parent), 'latin1') : [hiddenName]
  for (const name of names) await remove(hostPath(lower, parent, name))
}

async function mergeDirectory(layer: ExtractedLayer, directory: string): Promise<void> {
  const { upper, lower } = layer
  const upperDirectory = hostPath(upper, directory)
  const { atime, mtime } = lstatSync(upperDirectory)

  for (const name of await readdir(upperDirectory, 'latin1')) {
    const path = join(directory, name)
    const source = hostPath(upper, path)
    if (statOf(source)?.isDirectory() && addsToLower(layer, path)) {
      await mergeDirectory(layer, path)
    } else {
      const destination = locate(lower, path)
      await remove(destination)
      await rename(source, destination)
    }
  }

  if (!layer.directories.has(fromByteString(directory))) return await rmdir(upperDirectory)

  // Node cannot copy extended attributes, so the layer's directory takes over the contents and replaces the lower one.
  const merged = requireDirectory(lower, directory)
  for (const name of await readdir(hostPath(lower, merged), 'latin1')) {
    await rename(hostPath(lower, merged, name), hostPath(upper, directory, name))
  }
  await utimes(upperDirectory, atime, mtime)
  await rename(upperDirectory, hostPath(lower, merged))
}

/** Returns where a path of the image is on this computer. None of the result's parents in the image is a symlink. */
const locate = (root: string, path: string): Buffer =>
  hostPath(root, requireDirectory(root, dirname(path)), basename(path))

function requireDirectory(root: string, path: string): string {
  const resolvedPath = resolveDirectory(root, path)
  if (resolvedPath !== null) return resolvedPath
  throw new Error(
    `${fromByteString(path)} is neither a directory nor a symbolic link to a directory in the image`,
  )
}

/** Follows symlinks as if chrooted into `root`. Returns null if the path does not lead to a directory. */
function resolveDirectory(root: string, path: string): string | null {
  let currentPath = '/'
  const remainingNames = path.split('/')

  for (let links = 0; remainingNames.length > 0;) {
    const nextPath = join(currentPath, remainingNames.shift() ?? '')
    const stats = statOf(hostPath(root, nextPath))
    if (stats?.isDirectory()) {
      currentPath = nextPath
    } else if (stats?.isSymbolicLink() && links < SYMLINKS_MAX) {
      links += 1
      const target = readlinkSync(hostPath(root, nextPath), 'latin1')
      if (target.startsWith('/')) currentPath = '/'
      remainingNames.unshift(...target.split('/'))
    } else {
      return null
    }
  }
  return currentPath
}

const toByteString = (text: string): string => Buffer.from(text).toString('latin1')
const fromByteString = (path: string): string => Buffer.from(path, 'latin1').toString()

const hostPath = (root: string, ...path: string[]): Buffer =>
  Buffer.from(join(toByteString(root), ...path), 'latin1')

const statOf = (file: Buffer): Stats | undefined => lstatSync(file, { throwIfNoEntry: false })
const remove = (file: Buffer): Promise<void> => rm(file, { recursive: true, force: true })
