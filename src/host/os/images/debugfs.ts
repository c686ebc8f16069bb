/** Reads and edits an ext image with debugfs. The image is not mounted, so its symlinks cannot reach host files. */
import { posix } from 'node:path'
import { runProgram, streamProgram } from '../../base/run-program.ts'
import { SlotError } from '../slot-engine.ts'

const SYMLINKS_MAX = 16
const HEAD_BYTES = 4_096

export interface Inode {
  readonly path: string
  readonly type: 'regular' | 'directory' | 'other'
  readonly size: number
}

/** Follows symlinks within the image. Returns null if the path does not exist. */
export async function findInode(image: string, path: string): Promise<Inode | null> {
  let currentPath = path
  for (let links = 0; links < SYMLINKS_MAX; links++) {
    const text = await debugfs(image, `stat "${currentPath}"`)
    const type = /\bType: (\w+)/.exec(text)?.[1]
    if (type === undefined) return null

    if (type !== 'symlink') {
      const size = Number(/\bSize: (\d+)/.exec(text)?.[1] ?? 0)
      return { path: currentPath, type: type === 'regular' || type === 'directory' ? type : 'other', size }
    }

    const link = /^Fast link dest: "(.+)"$/m.exec(text)?.[1] ?? (await debugfs(image, `cat "${currentPath}"`))
    if (link === '' || link.includes('"')) return null
    currentPath = posix.resolve(posix.dirname(currentPath), link)
  }
  return null
}

/** Returns whether the path exists in the image, even as a dangling symlink. */
export const imageHasPath = async (image: string, path: string): Promise<boolean> =>
  /\bType: /.test(await debugfs(image, `stat "${path}"`))

export async function listImageDirectory(image: string, directory: string): Promise<readonly string[]> {
  const inode = await findInode(image, directory)
  // `ls -p` prints each entry as /INODE/MODE/OWNER/GROUP/NAME/SIZE/.
  const lines = inode === null ? [] : (await debugfs(image, `ls -p "${inode.path}"`)).split('\n')
  return lines.flatMap((line) => line.split('/')[5] ?? [])
}

/**
 * Reads the first bytes of a file without a temporary file, because the image may be on a read-only USB stick.
 * @param file a path that `findInode` has resolved
 */
export async function readImageFileHead(
  image: string,
  file: string,
  bytes = HEAD_BYTES,
): Promise<Uint8Array> {
  const { output, ended, stop } = streamProgram('debugfs', ['-R', `cat "${file}"`, image])
  const chunks: Buffer[] = []
  let length = 0

  for await (const chunk of output) {
    chunks.push(chunk)
    length += chunk.length
    if (length > bytes) break
  }

  if (length > bytes) stop()
  const { ok, why: reason } = await ended
  if (!ok && length <= bytes) throw cannotOpenError(image, reason)
  return new Uint8Array(Buffer.concat(chunks, Math.min(length, bytes)))
}

/** Runs one debugfs command on an ext image and returns its output. debugfs exits with 0 even if the command fails. */
export const debugfs = (image: string, request: string): Promise<string> =>
  runDebugfs(image, ['-R', request, image], '')

/** Runs several debugfs commands in one process, and returns the output of each. */
export async function readImage(image: string, requests: readonly string[]): Promise<string[]> {
  const output = await runDebugfs(image, ['-f', '-', image], `${requests.join('\n')}\n`)
  return output.split(/^debugfs: .*$/m).slice(1)
}

/** Runs debugfs write requests in order. A request that fails is skipped without an error. */
export async function changeImage(image: string, requests: readonly string[]): Promise<void> {
  await runDebugfs(image, ['-w', '-f', '-', image], `${requests.join('\n')}\n`)
}

async function runDebugfs(image: string, args: readonly string[], input: string): Promise<string> {
  const result = await runProgram('debugfs', args, { input, env: { LC_ALL: 'C' } })
  if (result.ok) return result.stdout
  throw cannotOpenError(image, result.why)
}

const cannotOpenError = (image: string, reason: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `debugfs cannot open ${image}: ${reason.slice(0, 200)}`,
    'e2fsprogs must be installed',
  )
