/** Parses the mount tables /proc/self/mountinfo and /etc/fstab. */
import { readlinkSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'

export interface Mount {
  readonly mountPoint: string
  readonly type: string
  /** The mounted device, such as `/dev/sda1`, or a name such as `tmpfs`. */
  readonly source: string
  /** The file system's device number, such as `8:1`. */
  readonly device: string
  /** The mounted directory within the file system: `/` except for bind mounts and subvolumes. */
  readonly root: string
  readonly isReadOnly: boolean
  readonly isNoexec: boolean
  /** The upper directory of an overlay file system, or null for other mounts. */
  readonly upperDirectory: string | null
}

export const isWithin = (path: string, directory: string): boolean =>
  `${path}/`.startsWith(join(directory, '/'))

/** Resolves the symbolic links in a path, even if their targets are on a disk that is not mounted yet. */
export function resolveSymlinks(inputPath: string, remainingLinks = 8): string {
  const path = resolve(inputPath)
  if (path === '/' || remainingLinks === 0) return path

  const parent = resolveSymlinks(dirname(path), remainingLinks)
  const pathInParent = join(parent, basename(path))
  try {
    return resolveSymlinks(resolve(parent, readlinkSync(pathInParent)), remainingLinks - 1)
  } catch {
    return pathInParent
  }
}

/** Returns the mount points that an fstab mounts at boot. */
export const fstabMountPoints = (text: string): string[] =>
  text.split('\n').flatMap((line) => {
    const [source = '', point = '', , options = ''] = line.trim().split(/\s+/)
    const isMounted =
      !source.startsWith('#') && point.startsWith('/') && !options.split(',').includes('noauto')
    return isMounted ? [resolve(decodeOctalEscapes(point))] : []
  })

/** Finds the mount that contains `path`. If several share a mount point, the last one hides the others. */
export function findMount(mounts: readonly Mount[], path: string): Mount | null {
  let deepestMount: Mount | null = null
  for (const mount of mounts) {
    if (
      isWithin(path, mount.mountPoint) &&
      (deepestMount === null || mount.mountPoint.length >= deepestMount.mountPoint.length)
    ) {
      deepestMount = mount
    }
  }
  return deepestMount
}

/** Parses lines of the form `36 35 98:0 /root /point options - type source super-options` (see proc(5)). */
export const parseMountInfo = (text: string): Mount[] =>
  text.split('\n').flatMap((line) => {
    const [mountFields, fileSystemFields] = line.split(' - ')
    const [, , device = '', root, point, options = ''] = mountFields?.split(' ') ?? []
    const [type, source = '', superOptions = ''] = fileSystemFields?.split(' ') ?? []
    if (root === undefined || point === undefined || type === undefined) return []

    const upper = /(?:^|,)upperdir=([^,]+)/.exec(superOptions)?.[1] ?? null
    return [
      {
        mountPoint: decodeOctalEscapes(point),
        type,
        source: decodeOctalEscapes(source),
        device,
        root: decodeOctalEscapes(root),
        isReadOnly: [options, superOptions].some((optionList) => optionList.split(',').includes('ro')),
        isNoexec: options.split(',').includes('noexec'),
        upperDirectory: upper === null ? null : decodeOctalEscapes(upper),
      },
    ]
  })

/** Decodes the octal escapes that both tables use for whitespace and backslashes. */
const decodeOctalEscapes = (text: string): string =>
  text.replaceAll(/\\([0-7]{3})/g, (_, digits: string) => String.fromCharCode(Number.parseInt(digits, 8)))
