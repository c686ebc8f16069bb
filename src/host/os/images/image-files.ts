/** Reads the files of an OS image, which is either a file system image or a root directory. */
import { readdir, readlink, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import { readRange } from '../../base/files/file-part.ts'
import { findInode, listImageDirectory, readImageFileHead } from './debugfs.ts'

const TEXT_BYTES_MAX = 64 * 1024
const SYMLINKS_MAX = 40

export interface ImageFiles {
  /** Follows symlinks. Returns null if the file does not exist. */
  resolve(path: string): Promise<string | null>
  isDirectory(path: string): Promise<boolean>
  names(directory: string): Promise<readonly string[]>
  /** Reads a small file. A missing file is empty. */
  text(path: string): Promise<string>
}

export function filesInImage(image: string): ImageFiles {
  const resolve = async (path: string): Promise<string | null> => (await findInode(image, path))?.path ?? null
  return {
    resolve,
    isDirectory: async (path) => (await findInode(image, path))?.type === 'directory',
    names: async (directory) =>
      (await listImageDirectory(image, directory)).filter((name) => !/^\.{0,2}$/.test(name)),
    async text(path) {
      const resolvedPath = await resolve(path)
      return resolvedPath === null
        ? ''
        : Buffer.from(await readImageFileHead(image, resolvedPath, TEXT_BYTES_MAX)).toString()
    },
  }
}

export const filesInRoot = (root: string): ImageFiles => ({
  resolve: (path) => resolveWithinRoot(root, path),
  async isDirectory(path) {
    const resolvedPath = await resolveWithinRoot(root, path)
    return resolvedPath !== null && (await stat(join(root, resolvedPath))).isDirectory()
  },
  async names(directory) {
    const resolvedPath = await resolveWithinRoot(root, directory)
    return resolvedPath === null ? [] : await readdir(join(root, resolvedPath))
  },
  async text(path) {
    const resolvedPath = await resolveWithinRoot(root, path)
    return resolvedPath === null
      ? ''
      : (await readRange(join(root, resolvedPath), 0, TEXT_BYTES_MAX)).toString()
  },
})

/** Follows symlinks as if `root` were the root directory, so that they never lead to this computer's files. */
async function resolveWithinRoot(root: string, path: string): Promise<string | null> {
  const remainingNames = path.split('/')
  let currentPath = '/'

  for (let links = 0; links <= SYMLINKS_MAX;) {
    const name = remainingNames.shift()
    if (name === undefined) {
      // A device node in the image would open this computer's device.
      const stats = await stat(join(root, currentPath))
      return stats.isFile() || stats.isDirectory() ? currentPath : null
    }

    try {
      const target = await readlink(join(root, join(currentPath, name)))
      if (target.startsWith('/')) currentPath = '/'
      remainingNames.unshift(...target.split('/'))
      links += 1
    } catch (error) {
      // EINVAL means that the file exists, and is not a symlink.
      if (errorCode(error) !== 'EINVAL') return null
      currentPath = join(currentPath, name)
    }
  }
  return null
}

export const hasFile = async (files: ImageFiles, path: string): Promise<boolean> =>
  (await files.resolve(path)) !== null

/** Lists the files at any depth below a path, or the path itself. Symlinks and hidden files do not count. */
export async function* filesUnder(files: ImageFiles, path: string): AsyncGenerator<string> {
  if (path.includes('/.') || (await files.resolve(path)) !== path) return
  if (!(await files.isDirectory(path))) return yield path
  for (const name of (await files.names(path)).toSorted()) yield* filesUnder(files, `${path}/${name}`)
}

export const IMAGE_BINARY_DIRECTORIES = ['/usr/bin', '/usr/sbin', '/opt/bin']

export async function findBinaryInImage(files: ImageFiles, name: string): Promise<string | null> {
  for (const directory of IMAGE_BINARY_DIRECTORIES) {
    const resolvedPath = await files.resolve(`${directory}/${name}`)
    if (resolvedPath !== null) return resolvedPath
  }
  return null
}
