/** Reads and writes the files that muster manages for k3s and k0s. A header line marks the files as generated. */

import { readFileSync } from 'node:fs'
import { rename, rm } from 'node:fs/promises'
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

export async function readIfExists(path: string): Promise<string | null> {
  try {
    // Each poll reads dozens of small, cached files. An asynchronous read would wake another thread four times.
    return readFileSync(path, 'utf8')
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(errorCode(error) ?? '')) return null
    throw error
  }
}
