/**
 * Stores a node's consensus state, including its promises and votes (rule 2 of docs/protocol.md), in one file. A save
 * counts only after fsync, and core-driver.ts retries failed saves. An unreadable state is never replaced by an older
 * copy, because the node could then vote twice in the same term. `state` is created before `identity`, so a directory
 * that has only `identity` has lost its state.
 */

import { existsSync } from 'node:fs'
import { readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { decode, encode } from '../../core/base/codec.ts'
import { errorText } from '../../core/base/error-text.ts'
import { compareText } from '../../core/base/ids.ts'
import {
  guardDirectory,
  makeDirectoryDurably,
  syncDirectory,
  temporaryPath,
  writeDurably,
} from '../base/files/durable-file.ts'
import { nullIfMissing } from '../base/files/read.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import { openEnvelope, STATE_FILE_BYTES_MAX, wrapInEnvelope } from './envelope.ts'
import { takeLock } from './lock.ts'
import { type OpenedDirectory, openDirectory } from './opened-directory.ts'
import { StoreError, toStoreError } from './store-errors.ts'

export const STATE_FILE = 'state'
export const IDENTITY_FILE = 'identity'
export const LOCK_FILE = 'lock'

const MAGIC = 'MUSTERST'

export interface StateFormat<T> {
  /** The newest state file version that this release can read. Newer files are rejected and left untouched. */
  readonly version: number
  /** Returns the oldest state file version that can represent `value`. If omitted, files are saved as `version`. */
  versionOf?(value: T): number
  parse(value: unknown): T
}

export type LoadedState<T> =
  | { readonly kind: 'fresh' }
  | { readonly kind: 'state'; readonly value: T; readonly version: number }
  /**
   * The node's state file is lost or corrupt. The node must not vote, as it may have forgotten earlier votes. `save`
   * throws.
   */
  | {
      readonly kind: 'damaged'
      readonly message: string
      /** The path to which the corrupt state file was moved, or null if the file was missing. */
      readonly keptAs: string | null
      readonly hint: string
    }

export interface StateStore<T> {
  readonly directory: string
  /** Returns the node state that was read from disk when the store was opened. Later saves do not change the result. */
  load(): LoadedState<T>
  /** Saves the state, in call order. After a StoreError the disk has the old or the new value, so retry the save. */
  save(value: T): Promise<void>
  saveIdentity(bytes: Uint8Array): Promise<void>
  /** Whether the path now leads to a node's state other than the one that was opened, as after a late mount. */
  holdsOtherState(): boolean
  close(): Promise<void>
}

export async function openStateStore<T>(directory: string, format: StateFormat<T>): Promise<StateStore<T>> {
  try {
    await makeDirectoryDurably(directory)
  } catch (error) {
    throw toStoreError(error, `cannot create the state directory ${directory}`)
  }

  const resources = new DisposableStack()
  let openedDirectory: OpenedDirectory
  let loaded: LoadedState<T>
  try {
    openedDirectory = openDirectory(directory, IDENTITY_FILE)
    resources.defer(openedDirectory.close)
    // The other components write their files by path.
    resources.defer(guardDirectory(directory, () => requireInPlace(directory, openedDirectory)))
    resources.defer((await takeLock(join(directory, LOCK_FILE))).release)
    loaded = await readState(directory, openedDirectory, format)
    requireInPlace(directory, openedDirectory)
  } catch (error) {
    resources.dispose()
    throw toStoreError(error, `cannot use the state directory ${directory}`)
  }

  const path = join(directory, STATE_FILE)
  const writeQueue = new SerialQueue()
  let isClosed = false

  return {
    directory,
    load: () => loaded,
    async save(value) {
      if (isClosed) throw closedError(directory)
      if (loaded.kind === 'damaged') throw damagedError(loaded)

      const body = encode(value)
      checkReadable(format, body, path)
      const bytes = wrapInEnvelope(MAGIC, format.versionOf?.(value) ?? format.version, body)
      await writeQueue.run(() => writeFileIn(directory, openedDirectory, STATE_FILE, bytes))
    },
    saveIdentity: (bytes) => writeFileIn(directory, openedDirectory, IDENTITY_FILE, bytes),
    holdsOtherState() {
      try {
        return openedDirectory.isReplaced() && existsSync(join(directory, IDENTITY_FILE))
      } catch {
        // The next save reports a failing disk.
        return false
      }
    },
    async close() {
      if (isClosed) return
      isClosed = true
      await writeQueue.idle()
      resources.dispose()
    },
  }
}

/** Refuses a state that the next start would reject as damaged, because the node would then need a reset. */
function checkReadable<T>(format: StateFormat<T>, body: Uint8Array, path: string): void {
  try {
    format.parse(decode(body))
  } catch (error) {
    throw new StoreError(
      'MUSTER_E_STATE_INVALID',
      `${path} was not changed, because muster could not read the new state again (${errorText(error).slice(0, 300)})`,
      'restart muster, which continues from the saved state, and report this as a bug',
    )
  }
}

const damagedError = (loaded: { readonly message: string; readonly hint: string }): StoreError =>
  new StoreError('MUSTER_E_STATE_DAMAGED', loaded.message, loaded.hint)

const closedError = (directory: string): StoreError =>
  new StoreError(
    'MUSTER_E_STATE_CLOSED',
    `cannot save the node’s state, because the daemon has already closed the state directory ${directory}`,
    'start muster again',
  )

function requireInPlace(directory: string, openedDirectory: OpenedDirectory): void {
  if (!openedDirectory.isReplaced()) return
  throw new StoreError(
    'MUSTER_E_STATE_REPLACED',
    `the state directory ${directory} was unmounted, covered by a mount, deleted or replaced after muster opened it`,
    'mount the disk that holds this machine’s state, and run `systemctl restart muster`',
  )
}

async function writeFileIn(
  directory: string,
  openedDirectory: OpenedDirectory,
  name: string,
  bytes: Uint8Array,
): Promise<void> {
  try {
    requireInPlace(directory, openedDirectory)
    await writeDurably(join(openedDirectory.path, name), bytes)
    // A write must not count if the next start would not find it.
    requireInPlace(directory, openedDirectory)
  } catch (error) {
    throw toStoreError(error, `cannot save the ${name} to ${join(directory, name)}`)
  }
}

async function readState<T>(
  directory: string,
  openedDirectory: OpenedDirectory,
  format: StateFormat<T>,
): Promise<LoadedState<T>> {
  const path = join(directory, STATE_FILE)
  await rm(temporaryPath(path), { force: true })

  const bytes = await readStateFileIfExists(path)
  if (bytes === null) return await loadWithoutStateFile(directory, openedDirectory)
  if (bytes === 'too-large') return await quarantineStateFile(path, 'it is too large')

  const envelope = openEnvelope(MAGIC, format.version, bytes)
  if (envelope.kind === 'newer') throw newerError(path, envelope.version, format.version)
  if (envelope.kind === 'damaged') return await quarantineStateFile(path, envelope.reason)
  if (envelope.body.length === 0) return { kind: 'fresh' }

  try {
    return { kind: 'state', value: format.parse(decode(envelope.body)), version: envelope.version }
  } catch (error) {
    const reason = errorText(error)
    return await quarantineStateFile(
      path,
      `its checksum is right, but its content is invalid (${reason.slice(0, 300)})`,
    )
  }
}

/** Creates an empty state file for a new node. If the node has an identity, reports its state as lost instead. */
async function loadWithoutStateFile<T>(
  directory: string,
  openedDirectory: OpenedDirectory,
): Promise<LoadedState<T>> {
  const path = join(directory, STATE_FILE)
  const names = await readdir(directory)
  if (!names.includes(IDENTITY_FILE)) {
    await writeFileIn(directory, openedDirectory, STATE_FILE, wrapInEnvelope(MAGIC, 1, new Uint8Array()))
    return { kind: 'fresh' }
  }

  const quarantinedName = names
    .filter((name) => name.startsWith(`${STATE_FILE}.${DAMAGED_PREFIX}`))
    .sort(compareText)
    .at(-1)
  const keptAs = quarantinedName === undefined ? null : join(directory, quarantinedName)
  const missingMessage = `${path} is missing, although this node has an identity: its earlier consensus votes are unknown`
  return {
    kind: 'damaged',
    message:
      keptAs === null
        ? missingMessage
        : `${missingMessage}; a state that could not be read is kept as ${keptAs}`,
    keptAs,
    hint: LOST_STATE_HINT,
  }
}

const DAMAGED_PREFIX = 'damaged-'
const LOST_STATE_HINT =
  'run `muster reset` to start again as a new node. Do not restore an older copy of the state, because the node could then vote twice in one election'

async function quarantineStateFile<T>(path: string, reason: string): Promise<LoadedState<T>> {
  const keptAs = `${path}.${DAMAGED_PREFIX}${new Date().toISOString().replaceAll(':', '-')}`
  await rename(path, keptAs)
  await syncDirectory(dirname(path))

  return {
    kind: 'damaged',
    message: `${path} cannot be read: ${reason}; it is kept as ${keptAs}`,
    keptAs,
    hint: LOST_STATE_HINT,
  }
}

const newerError = (path: string, fileVersion: number, supportedVersion: number): StoreError =>
  new StoreError(
    'MUSTER_E_STATE_NEWER',
    `${path} has version ${fileVersion}, but this muster only supports versions up to ${supportedVersion}; the file was not modified`,
    'start the newer muster that wrote the file',
    { written: fileVersion, known: supportedVersion },
  )

/** Reads a file. Returns null only if the file does not exist, and throws on any other error. */
export async function readStateFileIfExists(path: string): Promise<Uint8Array | 'too-large' | null> {
  const stats = await nullIfMissing(stat(path))
  if (stats === null) return null
  return stats.size > STATE_FILE_BYTES_MAX ? 'too-large' : await nullIfMissing(readFile(path))
}
