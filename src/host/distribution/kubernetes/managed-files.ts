/** Reads and writes the files that muster manages for k3s and k0s. A header line marks the files as generated. */

import { statSync } from 'node:fs'
import { readFile, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import { makeDirectoryDurably, writeDurably } from '../../base/files/durable-file.ts'
import { fileMovedAside } from './problems/kubernetes-problems.ts'

export async function writeIfChanged(path: string, text: string, mode = 0o600): Promise<boolean> {
  if ((await readIfExists(path)) === text) return false
  await makeDirectoryDurably(dirname(path))
  await writeDurably(path, text, mode)
  return true
}

export async function moveForeignAside(path: string, isOurs: (text: string) => boolean): Promise<void> {
  const found = await readIfExists(path)
  if (found !== null && !isOurs(found)) await rename(path, besideName(path))
}

const besideName = (path: string): string => `${path}.before-muster`

export async function movedFileWarnings(kind: KubernetesKind, path: string): Promise<HostProblem[]> {
  const beside = besideName(path)
  return (await readIfExists(beside)) === null ? [] : [fileMovedAside(kind, beside)]
}

/** Deletes the file only if muster generated it. Returns whether the file was deleted. */
export async function removeManagedFile(path: string, isOurs: (text: string) => boolean): Promise<boolean> {
  const found = await readIfExists(path)
  if (found === null || !isOurs(found)) return false
  await rm(path)
  return true
}

/** A file that changed this recently could change again without getting a new timestamp. */
const SETTLED_MS = 3_000
const texts = new Map<string, { readonly identity: string; readonly text: string }>()

/** Reads a small file. Each poll needs dozens of them, so the text is kept until the file changes. */
export async function readIfExists(path: string): Promise<string | null> {
  try {
    const found = statSync(path, { throwIfNoEntry: false })
    const identity = [found?.dev, found?.ino, found?.size, found?.ctimeMs].join()
    const kept = texts.get(path)
    if (kept?.identity === identity) return kept.text
    texts.delete(path)
    if (found === undefined) return null
    const isSettled = Math.abs(Date.now() - found.ctimeMs) > SETTLED_MS
    const text = await readFile(path, 'utf8')
    // Files in /proc and /sys change without a new timestamp, and report a false size.
    if (isSettled && text !== '' && Buffer.byteLength(text) === found.size) {
      texts.set(path, { identity, text })
    }
    return text
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(errorCode(error) ?? '')) return null
    throw error
  }
}
