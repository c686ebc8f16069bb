/** Parses the mount tables /proc/self/mountinfo and /etc/fstab. */
import { readlinkSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'

export interface Mount {
  readonly point: string
  readonly type: string
  /** The mounted device, such as `/dev/sda1`, or a name such as `tmpfs`. */
  readonly source: string
  /** The mounted directory within the file system: `/` except for bind mounts and subvolumes. */
  readonly root: string
  readonly isReadOnly: boolean
  readonly isNoexec: boolean
  readonly upper: string | null
}

export const isWithin = (path: string, directory: string): boolean =>
  `${path}/`.startsWith(join(directory, '/'))

/** Resolves the symbolic links in a path, even if their targets are on a disk that is not mounted yet. */
export function withoutLinks(given: string, linksLeft = 8): string {
  const path = resolve(given)
  if (path === '/' || linksLeft === 0) return path
  const parent = withoutLinks(dirname(path), linksLeft)
  const own = join(parent, basename(path))
  try {
    return withoutLinks(resolve(parent, readlinkSync(own)), linksLeft - 1)
  } catch {
    return own
  }
}

/** Returns the mount points that an fstab mounts at boot. */
export const fstabMountPoints = (text: string): string[] =>
  text.split('\n').flatMap((line) => {
    const [source = '', point = '', , options = ''] = line.trim().split(/\s+/)
    const isMounted =
      !source.startsWith('#') && point.startsWith('/') && !options.split(',').includes('noauto')
    return isMounted ? [resolve(unescaped(point))] : []
  })

/** Finds the mount that contains `path`. If several share a mount point, the last one hides the others. */
export function mountOf(mounts: readonly Mount[], path: string): Mount | null {
  let found: Mount | null = null
  for (const mount of mounts) {
    if (isWithin(path, mount.point) && (found === null || mount.point.length >= found.point.length)) {
      found = mount
    }
  }
  return found
}

/** Parses lines of the form `36 35 98:0 /root /point options - type source super-options` (see proc(5)). */
export const parseMountInfo = (text: string): Mount[] =>
  text.split('\n').flatMap((line) => {
    const [before, after] = line.split(' - ')
    const [, , , root, point, options = ''] = before?.split(' ') ?? []
    const [type, source = '', superOptions = ''] = after?.split(' ') ?? []
    if (root === undefined || point === undefined || type === undefined) return []
    const upper = /(?:^|,)upperdir=([^,]+)/.exec(superOptions)?.[1] ?? null
    return [
      {
        point: unescaped(point),
        type,
        source: unescaped(source),
        root: unescaped(root),
        isReadOnly: [options, superOptions].some((all) => all.split(',').includes('ro')),
        isNoexec: options.split(',').includes('noexec'),
        upper: upper === null ? null : unescaped(upper),
      },
    ]
  })

/** Decodes the octal escapes that both tables use for whitespace and backslashes. */
const unescaped = (text: string): string =>
  text.replaceAll(/\\([0-7]{3})/g, (_, digits: string) => String.fromCharCode(Number.parseInt(digits, 8)))
