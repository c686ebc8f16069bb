/** Copies a directory out of an ext image. */
import { debugfs, readImage } from '../../host/os/images/debugfs.ts'
import { DiskError } from './errors.ts'

/** Matches the inode, mode and name in a line of `ls -l`, which escapes control characters. */
const LISTING_ENTRY = /^ *(\d+) +(\d+) .*? \d\d:\d\d (.*)$/gm
const DIRECTORY_MODE = /^4\d{4}$/

/** @param destination an existing directory, which receives `directory` under its last name */
export async function copyTree(image: string, directory: string, destination: string): Promise<void> {
  await checkNames(image, directory)
  await debugfs(image, `rdump "${directory}" "${destination}"`)
}

/** rdump writes outside its target if a name contains a slash, or if a file has the same name as a symlink. */
async function checkNames(image: string, directory: string): Promise<void> {
  const visitedInodes = new Set<string>()
  const pendingDirectories = [`"${directory}"`]

  while (pendingDirectories.length > 0) {
    for (const listing of await readImage(
      image,
      pendingDirectories.splice(0).map((target) => `ls -l ${target}`),
    )) {
      const names = new Set<string>()
      for (const [, inode = '', mode = '', name = ''] of listing.matchAll(LISTING_ENTRY)) {
        if (name === '.' || name === '..') continue
        // Refuse a name that is empty, is repeated or has a slash or NUL, and a directory that is linked twice.
        if (/^$|\/|\\x00/.test(name) || names.has(name) || visitedInodes.has(inode)) {
          throw new DiskError(
            'MUSTER_E_DISK_SYSTEM',
            `the file system of the OS image is damaged: the name "${name}" is invalid or repeated`,
            'build the image again',
          )
        }

        names.add(name)
        if (!DIRECTORY_MODE.test(mode)) continue
        visitedInodes.add(inode)
        pendingDirectories.push(`<${inode}>`)
      }
    }
  }
}
