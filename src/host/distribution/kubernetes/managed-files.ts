/** Reads and writes the files that muster manages for k3s and k0s. It keeps a copy of any text that is not its own. */

import { statSync } from 'node:fs'
import { readFile, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { makeDirectoryDurably, writeDurably } from '../../base/files/durable-file.ts'
import { keepCopyOf, originalOfCopy, sealState, withSeal } from '../../base/files/owner-text.ts'
import { listDirectoryNames } from '../data-directory.ts'
import type { KubernetesPaths } from './paths.ts'
import { movedFileProblem } from './problems/kubernetes-problems.ts'

/** Writes a file that only muster uses, such as a token or a record. */
export async function writeIfChanged(path: string, text: string, mode = 0o600): Promise<boolean> {
  if ((await readIfExists(path)) === text) return false
  await makeDirectoryDurably(dirname(path))
  await writeDurably(path, text, mode)
  return true
}

export interface ManagedFileOptions {
  readonly mode?: number
  /** Recognises a line that 0.9.0, which sealed no files, may have written, although the new text lacks the line. */
  readonly isFormerLine?: (line: string) => boolean
  /** The directory for the copy, if a program would read the copy beside the file. */
  readonly copyDirectory?: string
}

/** Writes a file in which `#` starts a comment. Returns whether the file has changed. */
export async function writeManagedFile(
  path: string,
  text: string,
  options: ManagedFileOptions = {},
): Promise<boolean> {
  const current = await readIfExists(path)
  if (current !== null && !isUnedited(current, text, options)) await keepEdit(path, current, options)
  return writeIfChanged(path, withSeal(text), options.mode)
}

/** Deletes a file. `text` is what muster last wrote, if that is known. */
export async function removeManagedFile(
  path: string,
  text = '',
  options: ManagedFileOptions = {},
): Promise<void> {
  const current = await readIfExists(path)
  if (current === null) return
  if (!isUnedited(current, text, options)) await keepEdit(path, current, options)
  await rm(path, { force: true })
}

/** Seals a file of 0.9.0 without changing its settings, if it has only lines that muster would write now. */
export async function sealIfUnedited(path: string, text: string): Promise<void> {
  const current = await readIfExists(path)
  if (current !== null && sealState(current) === 'missing' && isUnedited(current, text, {})) {
    await writeIfChanged(path, withSeal(current))
  }
}

function isUnedited(current: string, text: string, { isFormerLine }: ManagedFileOptions): boolean {
  const seal = sealState(current)
  if (seal !== 'missing') return seal === 'intact'
  if (!current.includes('# Written by muster')) return current === text

  const lines = new Set(text.split('\n'))
  return current.split('\n').every((line) => line === '' || lines.has(line) || isFormerLine?.(line) === true)
}

/** Keeps a copy, unless there is an equal one, as after a provisioning tool has written the same file again. */
async function keepEdit(path: string, text: string, options: ManagedFileOptions): Promise<void> {
  const namePath = join(options.copyDirectory ?? dirname(path), basename(path))
  for (const copy of listCopies(dirname(namePath))) {
    if (originalOfCopy(copy) === namePath && (await readIfExists(copy)) === text) return
  }
  keepCopyOf(path, namePath)
}

const listCopies = (directory: string): string[] =>
  listDirectoryNames(directory)
    .filter((name) => originalOfCopy(name) !== null)
    .sort()
    .map((name) => join(directory, name))

/** Reports the copies that muster has kept. `directories` has those that only k3s or only k0s uses. */
export function movedFileWarnings(paths: KubernetesPaths, directories: readonly string[]): HostProblem[] {
  const unitDirectories = ['systemd/system', 'init.d'].map((directory) => join(paths.etc, directory))
  const copies = [dirname(paths.config), paths.manifests, ...unitDirectories, ...directories].flatMap(
    listCopies,
  )
  return copies.length === 0 ? [] : [movedFileProblem(paths.binaryInfo.kind, copies)]
}

/** A file that changed this recently could change again without getting a new timestamp. */
const SETTLED_AFTER_MS = 3_000
const textCache = new Map<string, { readonly identity: string; readonly text: string }>()

/** Reads a small file. Each poll needs dozens of them, so the text is kept until the file changes. */
export async function readIfExists(path: string): Promise<string | null> {
  try {
    const stats = statSync(path, { throwIfNoEntry: false })
    const identity = [stats?.dev, stats?.ino, stats?.size, stats?.ctimeMs].join()
    const cached = textCache.get(path)
    if (cached?.identity === identity) return cached.text

    textCache.delete(path)
    if (stats === undefined) return null

    const isSettled = Math.abs(Date.now() - stats.ctimeMs) > SETTLED_AFTER_MS
    const text = await readFile(path, 'utf8')
    // Files in /proc and /sys change without a new timestamp, and report a false size.
    if (isSettled && text !== '' && Buffer.byteLength(text) === stats.size) {
      textCache.set(path, { identity, text })
    }
    return text
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(errorCode(error) ?? '')) return null
    throw error
  }
}
