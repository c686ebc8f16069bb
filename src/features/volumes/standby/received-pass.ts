/**
 * Reads a pass that the standby has received, and applies it to the standby copy. The sender is not trusted, so a path
 * is used only if a listing, which follows no symlink, has found it.
 */
import { link, lstat, mkdir, open, readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { runOnPaths } from '../machine/mirror.ts'
import { RSYNC_FLAGS } from '../machine/transfer.ts'
import { type Entry, joinRawPath, readTree, type Tree } from '../machine/tree.ts'
import { type JobOptions, runTool } from '../tools.ts'
import { type Changes, changesSchema, PASS_FILES } from './copy-calls.ts'

const CHANGES_BYTES_MAX = 64 * 1024 ** 2
const WRITE_BYTES_MAX = 4 * 1024 ** 2

/** A volume's directory, and its files. */
export interface Listing {
  readonly root: string
  readonly tree: Tree
}

/** A pass with the changes since an earlier pass. A patched file is listed with its size and attributes, but no data. */
export interface ChangePass extends Listing, Changes {
  readonly blocksFile: string
  readonly blockBytes: number
}

/** Returns the volume's directory in `folder`, or null unless that is a directory with exactly one subdirectory. */
export async function findRoot(folder: string): Promise<string | null> {
  if (!(await nullIfMissing(lstat(folder)))?.isDirectory()) return null
  const [entry, ...others] = await readdir(folder, { withFileTypes: true })
  return entry?.isDirectory() && others.length === 0 ? join(folder, entry.name) : null
}

/** Lists the volume's directory in `folder`, unless the caller already has its files in `known`. */
export async function readListing(
  folder: string,
  jobOptions: JobOptions,
  known?: Tree,
): Promise<Listing | null> {
  const root = await findRoot(folder)
  if (root === null) return null
  return { root, tree: known ?? (await readTree(root, jobOptions, { includesRoot: true })) }
}

/** Reads the pass in `directory`. Returns null if the pass is incomplete, or does not fit the copy. */
export async function readChangePass(
  directory: string,
  copy: Listing,
  jobOptions: JobOptions,
): Promise<ChangePass | null> {
  const changesFile = join(directory, PASS_FILES.changes)
  const blocksFile = join(directory, PASS_FILES.blocks)
  const changesStats = await nullIfMissing(lstat(changesFile))
  const blocksStats = await nullIfMissing(lstat(blocksFile))
  if (!changesStats?.isFile() || changesStats.size > CHANGES_BYTES_MAX || !blocksStats?.isFile()) return null

  const changes = changesSchema.safeParse(jsonOrNull(await readFile(changesFile, 'utf8'))).data
  const listing = await readListing(join(directory, PASS_FILES.files), jobOptions)
  if (changes === undefined || listing === null) return null

  let blockBytes = 0
  for (const [path, ranges] of changes.patched) {
    const entry = listing.tree.get(path)
    if (entry?.type !== 'f' || copy.tree.get(path)?.type !== 'f') return null
    for (const [start, end] of ranges) {
      if (end <= start || end > entry.size || end - start > WRITE_BYTES_MAX) return null
      blockBytes += end - start
    }
  }
  return blockBytes === blocksStats.size ? { ...listing, ...changes, blocksFile, blockBytes } : null
}

/** Yields the files that the copy will have after the pass. */
export function* predictTree(copy: Listing, pass: ChangePass): Generator<[path: string, Entry]> {
  const removed = new Set(pass.removed)
  for (const file of copy.tree) if (!removed.has(file[0]) && !pass.tree.has(file[0])) yield file
  yield* pass.tree
}

/** Applies a pass. The pass itself is left unchanged, so this can be repeated after an interruption at any point. */
export async function applyPass(copy: Listing, pass: ChangePass, jobOptions: JobOptions): Promise<void> {
  const patched = new Set(pass.patched.map(([path]) => path))
  const isKept = (path: string): boolean =>
    patched.has(path) || (pass.tree.get(path)?.type === 'd' && copy.tree.get(path)?.type === 'd')
  const added: Tree = new Map(pass.tree.entries().filter(([path]) => !isKept(path)))

  const deleted = [...pass.removed, ...added.keys()].filter((path) => copy.tree.has(path))
  await runOnPaths(deleted, copy.root, ['rm', '-rf'], jobOptions)
  await writeBlocks(copy.root, pass)
  await linkFiles({ root: pass.root, tree: added }, copy.root)

  // All files have their final size by now, so rsync only sets attributes.
  await runTool(
    'rsync',
    [...RSYNC_FLAGS, '--existing', '--size-only', `${pass.root}/`, copy.root],
    jobOptions,
  )
}

async function writeBlocks(root: string, { patched, tree, blocksFile }: ChangePass): Promise<void> {
  await using blocks = await open(blocksFile, 'r')
  const buffer = Buffer.allocUnsafe(WRITE_BYTES_MAX)
  for (const [path, ranges] of patched) {
    await using file = await open(joinRawPath(root, path), 'r+')
    await file.truncate(tree.get(path)?.size)
    for (const [start, end] of ranges) {
      const { bytesRead } = await blocks.read(buffer, 0, end - start)
      const { bytesWritten } = await file.write(buffer, 0, bytesRead, start)
      if (bytesWritten < end - start) throw new Error('the disk is full')
    }
  }
}

/** Creates the listed directories in `target`, and hard-links the other listed files there. */
export async function linkFiles({ root, tree }: Listing, target: string): Promise<void> {
  for (const [path, { type }] of tree) {
    if (type === 'd') await mkdir(joinRawPath(target, path))
    else await link(joinRawPath(root, path), joinRawPath(target, path))
  }
}
