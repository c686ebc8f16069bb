/** Reads and writes the files that muster manages for k3s and k0s. A header line marks the files as generated. */

import { statSync } from 'node:fs'
import { readFile, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import { makeDirectoryDurably, writeDurably } from '../../base/files/durable-file.ts'
import { movedFileProblem } from './problems/kubernetes-problems.ts'

export async function writeIfChanged(path: string, text: string, mode = 0o600): Promise<boolean> {
  if ((await readIfExists(path)) === text) return false
  await makeDirectoryDurably(dirname(path))
  await writeDurably(path, text, mode)
  return true
}

/** Renames an existing file that muster did not generate, so that muster does not overwrite it. */
export async function backUpUnmanagedFile(path: string, isManaged: (text: string) => boolean): Promise<void> {
  const text = await readIfExists(path)
  if (text !== null && !isManaged(text)) await rename(path, backupPathOf(path))
}

const backupPathOf = (path: string): string => `${path}.before-muster`

export async function movedFileWarnings(kind: KubernetesKind, path: string): Promise<HostProblem[]> {
  const backupPath = backupPathOf(path)
  return (await readIfExists(backupPath)) === null ? [] : [movedFileProblem(kind, backupPath)]
}

/** Deletes the file only if muster generated it. Returns whether the file was deleted. */
export async function removeManagedFile(
  path: string,
  isManaged: (text: string) => boolean,
): Promise<boolean> {
  const text = await readIfExists(path)
  if (text === null || !isManaged(text)) return false
  await rm(path)
  return true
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
