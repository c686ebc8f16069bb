/**
 * Extracts container image layers on top of each other (image-spec: layer.md). A first pass finds whiteouts and rejects
 * path traversal. GNU tar then extracts the layer with owners, devices, extended attributes and sparse files.
 * A layer may write through a lower layer's symlink, such as `lib64` pointing to `usr/lib64`. As in containerd, the
 * symlink is resolved inside the extracted tree.
 */
import { createHash, type Hash } from 'node:crypto'
import { createReadStream, lstatSync, readlinkSync } from 'node:fs'
import { readdir, rm } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGunzip } from 'node:zlib'
import { pipe } from 'it-pipe'
import { errorText } from '../../../core/base/error-text.ts'
import { tarEntries } from '../../base/files/tar.ts'
import { runProgram } from '../../base/run-program.ts'
import { explainDenial, likelyDenial } from '../../base/security-policy.ts'
import { SlotError } from '../slot-engine.ts'
import { decompressZstdFrames } from './zstd.ts'

const WHITEOUT = '.wh.'
const OPAQUE = '.wh..wh..opq'

export type LayerEntryKind = 'directory' | 'symlink' | 'other'

export interface LayerEntry {
  /** The path without a leading or trailing slash. The empty string is the root directory. */
  readonly path: string
  readonly kind: LayerEntryKind
}

export interface LayerPlan {
  readonly remove: readonly string[]
  /** The directories whose content from lower layers must be deleted (opaque whiteouts). */
  readonly empty: readonly string[]
  /** Maps each lower-layer symlink that this image layer writes through to its target, such as lib64 to usr/lib64. */
  readonly through: ReadonlyMap<string, string>
}

export interface LowerLayers {
  kindOf(path: string): LayerEntryKind | null
  /** Resolves a symlink. Returns null if its target is not a directory. */
  leadsTo(link: string): string | null
}

/** Works out the deletions and path rewrites that a layer needs. Entries are streamed, as there can be 100,000. */
export async function planLayer(
  entries: AsyncIterable<LayerEntry> | Iterable<LayerEntry>,
  { kindOf, leadsTo }: LowerLayers,
): Promise<LayerPlan> {
  const remove = new Set<string>()
  const empty = new Set<string>()
  const through = new Map<string, string>()
  const own = new Map<string, LayerEntryKind>()
  const removed = (path: string): boolean =>
    remove.has(path) || ancestors(path).some((each) => remove.has(each) || empty.has(each))
  const kind = (path: string): LayerEntryKind | null => own.get(path) ?? (removed(path) ? null : kindOf(path))
  const linkAbove = (path: string): string | undefined =>
    ancestors(path).find((each) => kind(each) === 'symlink')
  const placeOf = (path: string): string => {
    const link = linkAbove(path)
    if (link === undefined) return path
    const home = own.has(link) ? null : leadsTo(link)
    const place = home === null ? path : posix.join(home, path.slice(link.length + 1))
    if (home === null || linkAbove(place) !== undefined)
      throw new Error(`an entry goes through the symbolic link ${link}: ${path}`)
    through.set(link, home)
    return place
  }
  for await (const entry of entries) {
    if (entry.path.startsWith('/') || entry.path.split('/').some((part) => part === '..')) {
      throw new Error(`an entry leads outside the image’s root directory: ${entry.path}`)
    }
    const path = placeOf(entry.path)
    const name = posix.basename(path)
    const parent = posix.dirname(path) === '.' ? '' : posix.dirname(path)
    if (name === OPAQUE) {
      empty.add(parent)
    } else if (name.startsWith(WHITEOUT)) {
      remove.add(posix.join(parent, name.slice(WHITEOUT.length)))
    } else {
      const before = kindOf(path)
      if (path !== '' && before !== null && (before === 'directory') !== (entry.kind === 'directory')) {
        remove.add(path)
      }
      own.set(path, entry.kind)
    }
  }
  return { remove: [...remove], empty: [...empty], through }
}

function ancestors(path: string): string[] {
  const parts = path.split('/').slice(0, -1)
  return parts.map((_, i) => parts.slice(0, i + 1).join('/'))
}

/** @param diffId the expected digest of the uncompressed layer */
export async function extractLayer(
  path: string,
  diffId: string,
  tree: string,
  name: string,
  signal?: AbortSignal,
): Promise<void> {
  const refuse = (error: unknown): SlotError =>
    new SlotError(
      'MUSTER_E_SLOT_IMAGE',
      `a layer of ${name} cannot be extracted: ${errorText(error)}`,
      'build the image again',
      { cause: error },
    )
  let preparation: LayerPlan
  try {
    preparation = await planLayer(entriesOf(path, diffId), {
      kindOf: (at) => kindIn(tree, at),
      leadsTo: (link) => resolveDirectory(tree, link),
    })
  } catch (error) {
    throw refuse(error)
  }
  for (const at of preparation.empty) {
    const inside = kindIn(tree, at) === 'directory' ? await readdir(join(tree, at)) : []
    for (const child of inside) await rm(join(tree, at, child), { recursive: true, force: true })
  }
  for (const at of preparation.remove) await rm(join(tree, at), { recursive: true, force: true })
  await untar(path, tree, preparation.through, signal).catch((error: unknown) => {
    signal?.throwIfAborted()
    throw refuse(error)
  })
}

async function* entriesOf(path: string, diffId: string): AsyncGenerator<LayerEntry> {
  const hash = createHash('sha256')
  const entries = pipe(
    await uncompressed(path),
    (bytes) => hashed(bytes, hash),
    (bytes) => Readable.from(bytes, { objectMode: false }),
    tarEntries,
  )
  for await (const { header } of entries) {
    const kind = header.type === 'directory' || header.type === 'symlink' ? header.type : 'other'
    yield { path: normalized(header.name), kind }
  }
  const found = `sha256:${hash.digest('hex')}`
  if (found !== diffId) throw new Error(`its content is ${found}, not ${diffId}`)
}

async function* hashed(bytes: Readable, hash: Hash): AsyncGenerator<Uint8Array> {
  for await (const chunk of bytes) {
    hash.update(chunk as Uint8Array)
    yield chunk as Uint8Array
  }
  // Append tar's end-of-archive marker, which many layers omit because Go's tar reader does not require it. This cannot
  // hide a truncated layer, because the layer's digest is verified.
  yield new Uint8Array(2 * 512)
}

function normalized(name: string): string {
  const path = posix.normalize(name).replace(/\/+$/, '')
  return path === '.' ? '' : path
}

/** Decompresses a layer. The format is detected by magic number, because media types can be wrong. */
async function uncompressed(path: string): Promise<Readable> {
  const head: number[] = []
  for await (const chunk of createReadStream(path, { end: 3 })) head.push(...(chunk as Uint8Array))
  const source = createReadStream(path)
  const isGzip = head[0] === 0x1f && head[1] === 0x8b
  const isZstd = head[0] === 0x28 && head[1] === 0xb5 && head[2] === 0x2f && head[3] === 0xfd
  if (isZstd) return Readable.from(decompressZstdFrames(source), { objectMode: false })
  if (!isGzip) return source
  const plain = createGunzip()
  // Forward read errors to the consumer of the decompressed stream.
  pipeline(source, plain).catch((error: unknown) => plain.destroy(error instanceof Error ? error : undefined))
  return plain
}

function kindIn(tree: string, path: string): LayerEntryKind | null {
  const found = lstatSync(join(tree, path), { throwIfNoEntry: false })
  if (found === undefined) return null
  return found.isDirectory() ? 'directory' : found.isSymbolicLink() ? 'symlink' : 'other'
}

const LINKS_MAX = 40

/** Resolves a symlink to a directory as if chrooted into `tree`. Returns null if the target is not a directory. */
function resolveDirectory(tree: string, link: string): string | null {
  let at = ''
  const ahead = link.split('/')
  for (let links = 0; ahead.length > 0; ) {
    const next = posix.join('/', at, ahead.shift() ?? '').slice(1)
    const kind = next === '' ? 'directory' : kindIn(tree, next)
    if (kind === 'directory') {
      at = next
    } else if (kind === 'symlink' && ++links <= LINKS_MAX) {
      const target = readlinkSync(join(tree, next))
      if (target.startsWith('/')) at = ''
      ahead.unshift(...target.split('/').filter((part) => part !== ''))
    } else return null
  }
  return at
}

/**
 * Builds a `tar --transform` option that extracts entries under the symlink `link` into its target directory `home`.
 * The option also rewrites the targets of hard links, but not those of symlinks.
 */
const transformOption = ([link, home]: readonly [string, string]): string => {
  const quoted = link.replaceAll(/[\\^$.*[\],]/g, '\\$&')
  const to = home === '' ? '' : `${home.replaceAll(/[\\&,]/g, '\\$&')}/`
  return `--transform=flags=rhS;s,^\\(\\./\\)*${quoted}/,${to},`
}

async function untar(
  path: string,
  tree: string,
  through: LayerPlan['through'],
  signal: AbortSignal | undefined,
): Promise<void> {
  const options = ['--numeric-owner', '--same-owner', '-p', '--xattrs', '--xattrs-include=*', '--acls']
  const names = [...[...through].map(transformOption), '--exclude=.wh.*']
  const result = await runProgram('tar', ['-x', '-f', '-', '-C', tree, ...options, ...names], {
    input: await uncompressed(path),
    env: { LC_ALL: 'C' },
    signal,
  })
  // Fail if AppArmor stopped tar from setting file capabilities. tar only warns, but the OS image would be broken.
  if (result.ok && likelyDenial('tar', result.stderr)?.module === 'AppArmor')
    throw new Error(explainDenial('tar', result.stderr).slice(0, 500))
  if (result.ok) return
  if (/No space left on device/.test(result.stderr)) {
    throw new SlotError(
      'MUSTER_E_SLOT_SPACE',
      `${tree} does not have enough free space to extract the image`,
      'free some space on that file system',
    )
  }
  throw new Error(result.why.slice(0, 500))
}
