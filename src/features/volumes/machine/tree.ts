/** Lists a directory recursively, across mounts. Paths are relative, and in Latin-1 to preserve every byte. */
import { setImmediate } from 'node:timers/promises'
import { InconsistentCopy } from '../errors.ts'
import { type JobOptions, runTool } from '../tools.ts'

export interface Entry {
  /** The file type as in `find -type`: `f` for a file, `d` for a directory. */
  readonly type: string
  readonly inode: string
  readonly links: number
  /** The allocated disk space, which is less than `size` for a sparse file. */
  readonly diskBytes: number
  readonly size: number
  readonly changedAt: number
  /** Inode, size and ctime, for change detection. Unlike mtime, ctime cannot be set by a program. */
  readonly stamp: string
}
export type Tree = ReadonlyMap<string, Entry>

/** The maximum number of files in a listing. More would take several seconds and hundreds of megabytes of memory. */
const ENTRIES_MAX = 500_000
/** Parsing yields to the event loop after this many entries, so that heartbeats are not delayed. */
const ENTRIES_PER_YIELD = 10_000

/** Lists each directory before its content. With `includesRoot`, the empty path is `directory` itself. */
export async function readTree(
  directory: string,
  jobOptions: JobOptions,
  { includesRoot = false } = {},
): Promise<Tree> {
  const args = ['.', '-mindepth', includesRoot ? '0' : '1', '-printf', '%y %i %n %b %s %C@\\0%P\\0']
  const output = await runTool('find', args, {
    ...jobOptions,
    cwd: directory,
    isLive: true,
    encoding: 'latin1',
  })
  const fields = output.split('\0')
  if (fields.length > 2 * ENTRIES_MAX) throw new InconsistentCopy(`it has more than ${ENTRIES_MAX} files`)

  const tree = new Map<string, Entry>()
  for (let index = 0; index + 1 < fields.length; index += 2) {
    const [type = '', inode = '', links, blocks, size, ctime] = fields[index]?.split(' ') ?? []
    tree.set(fields[index + 1] ?? '', {
      type,
      inode,
      links: Number(links),
      diskBytes: 512 * Number(blocks),
      size: Number(size),
      changedAt: 1_000 * Number(ctime),
      stamp: `${inode} ${size} ${ctime}`,
    })
    if (tree.size % ENTRIES_PER_YIELD === 0) await setImmediate()
  }
  return tree
}

export const isSameTree = (a: Tree, b: Tree): boolean =>
  a.size === b.size && a.entries().every(([path, { stamp }]) => b.get(path)?.stamp === stamp)

export const joinRawPath = (directory: string, path: string): Buffer =>
  Buffer.concat([Buffer.from(`${directory}/`), Buffer.from(path, 'latin1')])
