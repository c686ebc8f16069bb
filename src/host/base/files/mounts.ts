/** Parses the mount table in /proc/self/mountinfo. */

export interface Mount {
  readonly point: string
  readonly type: string
  /** The mounted device, such as `/dev/sda1`, or a name such as `tmpfs`. */
  readonly source: string
  /** The mounted directory within the file system: `/` except for bind mounts and subvolumes. */
  readonly root: string
  readonly isReadOnly: boolean
  readonly upper: string | null
}

/** Finds the mount that contains `path`. If several share a mount point, the last one hides the others. */
export function mountOf(mounts: readonly Mount[], path: string): Mount | null {
  let found: Mount | null = null
  for (const mount of mounts) {
    const isAbove = mount.point === '/' || path === mount.point || path.startsWith(`${mount.point}/`)
    if (isAbove && (found === null || mount.point.length >= found.point.length)) found = mount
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
        upper: upper === null ? null : unescaped(upper),
      },
    ]
  })

/** Decodes the octal escapes that mountinfo uses for whitespace and backslashes. */
const unescaped = (text: string): string =>
  text.replaceAll(/\\([0-7]{3})/g, (_, digits: string) => String.fromCharCode(Number.parseInt(digits, 8)))
