/**
 * A node's promises and votes (rule 2), as one document. A save counts only after fsync; core-driver.ts
 * retries a failed one.
 * An unreadable state is never replaced by an older copy: that may be from before this node voted for *b* in
 * term 7, and it could vote for *c* in term 7 too.
 * `state` is created before `identity`, so a directory with only the latter has lost its state.
 */
import { readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { decode, encode } from '../../core/base/codec.ts'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { compareText } from '../../core/base/ids.ts'
import {
  makeDirectoryDurably,
  syncDirectory,
  temporaryPath,
  writeDurably,
} from '../base/files/durable-file.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import { envelop, FILE_MAX, openEnvelope } from './envelope.ts'
import { takeLock } from './lock.ts'
import { StoreError, storeErrorOf } from './store-errors.ts'

export const STATE_FILE = 'state'
export const IDENTITY_FILE = 'identity'
export const LOCK_FILE = 'lock'

const MAGIC = 'MUSTERST'

export interface StateFormat<T> {
  /** Newer files are refused and left alone. */
  readonly version: number
  /** The oldest version that can hold this value, if that is not always the newest. */
  versionOf?(value: T): number
  parse(value: unknown): T
}

export type LoadedState<T> =
  | { readonly kind: 'fresh' }
  | { readonly kind: 'state'; readonly value: T; readonly version: number }
  /** The node may not vote, and nothing can be saved. */
  | {
      readonly kind: 'damaged'
      readonly what: string
      /** Null if it was missing. */
      readonly keptAs: string | null
      readonly hint: string
    }

export interface StateStore<T> {
  readonly directory: string
  /** As it was when the store was opened. */
  load(): LoadedState<T>
  /**
   * In the order of calls. @throws StoreError: the disk has the old or the new value, and the caller retries
   */
  save(value: T): Promise<void>
  close(): Promise<void>
}

export async function openStateStore<T>(directory: string, format: StateFormat<T>): Promise<StateStore<T>> {
  try {
    await makeDirectoryDurably(directory)
  } catch (error) {
    throw storeErrorOf(error, `cannot create the state directory ${directory}`)
  }
  const lock = await takeLock(join(directory, LOCK_FILE))
  let loaded: LoadedState<T>
  try {
    loaded = await readState(directory, format)
  } catch (error) {
    lock.release()
    throw storeErrorOf(error, `cannot use the state directory ${directory}`)
  }

  const path = join(directory, STATE_FILE)
  const writes = new SerialQueue()
  let closed = false
  return {
    directory,
    load: () => loaded,
    async save(value) {
      if (closed) throw closedError(directory)
      if (loaded.kind === 'damaged') throw damagedError(loaded)
      const bytes = envelop(MAGIC, format.versionOf?.(value) ?? format.version, encode(value))
      await writes.run(() => writeState(path, bytes))
    },
    async close() {
      if (closed) return
      closed = true
      await writes.idle()
      lock.release()
    },
  }
}

const damagedError = (loaded: { readonly what: string; readonly hint: string }): StoreError =>
  new StoreError('MUSTER_E_STATE_DAMAGED', loaded.what, loaded.hint)

const closedError = (directory: string): StoreError =>
  new StoreError('MUSTER_E_STATE_CLOSED', `the state directory ${directory} was closed`, 'start muster again')

async function writeState(path: string, bytes: Uint8Array): Promise<void> {
  try {
    await writeDurably(path, bytes)
  } catch (error) {
    throw storeErrorOf(error, `cannot save the state to ${path}`)
  }
}

async function readState<T>(directory: string, format: StateFormat<T>): Promise<LoadedState<T>> {
  const path = join(directory, STATE_FILE)
  await rm(temporaryPath(path), { force: true })
  const bytes = await readIfThere(path)
  if (bytes === null) return await begin(directory, path)
  if (bytes === 'too-large') return await setAside(path, 'it is too large')
  const opened = openEnvelope(MAGIC, format.version, bytes)
  if (opened.kind === 'newer') throw newerError(path, opened.version, format.version)
  if (opened.kind === 'damaged') return await setAside(path, opened.what)
  if (opened.body.length === 0) return { kind: 'fresh' }
  try {
    return { kind: 'state', value: format.parse(decode(opened.body)), version: opened.version }
  } catch (error) {
    const reason = errorText(error)
    return await setAside(
      path,
      `its checksum is right, but muster does not write such content (${reason.slice(0, 300)})`,
    )
  }
}

async function begin<T>(directory: string, path: string): Promise<LoadedState<T>> {
  const names = await readdir(directory)
  if (!names.includes(IDENTITY_FILE)) {
    await writeDurably(path, envelop(MAGIC, 1, new Uint8Array()))
    return { kind: 'fresh' }
  }
  const kept = names
    .filter((name) => name.startsWith(`${STATE_FILE}.${DAMAGED}`))
    .sort(compareText)
    .at(-1)
  const keptAs = kept === undefined ? null : join(directory, kept)
  const what = `${path} is missing, although this node has an identity: its promises and votes are unknown`
  return {
    kind: 'damaged',
    what: keptAs === null ? what : `${what}; a state that could not be read is kept as ${keptAs}`,
    keptAs,
    hint: LOST_HINT,
  }
}

const DAMAGED = 'damaged-'
const LOST_HINT =
  'without its state, a node must not vote again: `muster reset` makes it a new node; do not put an older copy back'

async function setAside<T>(path: string, what: string): Promise<LoadedState<T>> {
  const keptAs = `${path}.${DAMAGED}${new Date().toISOString().replaceAll(':', '-')}`
  await rename(path, keptAs)
  await syncDirectory(dirname(path))
  return {
    kind: 'damaged',
    what: `${path} cannot be read: ${what}; it is kept as ${keptAs}`,
    keptAs,
    hint: LOST_HINT,
  }
}

const newerError = (path: string, written: number, known: number): StoreError =>
  new StoreError(
    'MUSTER_E_STATE_NEWER',
    `${path} has version ${written}; this muster only knows versions up to ${known}, and leaves the file as it is`,
    'start the newer muster that wrote it',
    { written, known },
  )

/** Null only if there certainly is no file. */
export async function readIfThere(path: string): Promise<Uint8Array | 'too-large' | null> {
  try {
    if ((await stat(path)).size > FILE_MAX) return 'too-large'
    return await readFile(path)
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return null
    throw error
  }
}
