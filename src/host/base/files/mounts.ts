/** Mount points, from /proc/self/mountinfo. */

export interface Mount {
  readonly point: string
  readonly type: string
  /** Such as `/dev/sda1`; some file systems have a name of their own. */
  readonly source: string
  /** Within the file system: `/` except for bind mounts and subvolumes. */
  readonly root: string
  readonly isReadOnly: boolean
  readonly upper: string | null
}

/** Of equal ones the last, which covers the others. */
export function mountOf(mounts: readonly Mount[], path: string): Mount | null {
  let found: Mount | null = null
  for (const mount of mounts) {
    const isAbove = mount.point === '/' || path === mount.point || path.startsWith(`${mount.point}/`)
    if (isAbove && (found === null || mount.point.length >= found.point.length)) found = mount
  }
  return found
}

/** proc(5): `36 35 98:0 /root /point options - type source super-options` */
export const parseMountInfo = (text: string): Mount[] =>
  text.split('\n').flatMap((line) => {
    const [before, after] = line.split(' - ')
    const [, , , root, point, options = ''] = before?.split(' ') ?? []
    const [type, source = '', ofAll = ''] = after?.split(' ') ?? []
    if (root === undefined || point === undefined || type === undefined) return []
    const upper = /(?:^|,)upperdir=([^,]+)/.exec(ofAll)?.[1] ?? null
    return [
      {
        point: unescaped(point),
        type,
        source: unescaped(source),
        root: unescaped(root),
        isReadOnly: [options, ofAll].some((all) => all.split(',').includes('ro')),
        upper: upper === null ? null : unescaped(upper),
      },
    ]
  })

/** Blanks and backslashes are in octal. */
const unescaped = (text: string): string =>
  text.replaceAll(/\\([0-7]{3})/g, (_, digits: string) => String.fromCharCode(Number.parseInt(digits, 8)))
