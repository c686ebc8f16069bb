/** Reads the owner's drop-ins in config.yaml.d, which override muster's config.yaml. */

import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { setBounded } from '../../../core/base/bounded-map.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { K3sRole } from '../../../core/kubernetes/k3s-flags.ts'
import {
  componentArgument,
  type K3sConfigFile,
  type K3sSettings,
  k3sSettings,
} from '../../../core/kubernetes/k3s-settings.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { listDirectoryNames, UNREADABLE_ENTRY } from '../data-directory.ts'
import { removeManagedFile, writeManagedFile } from '../kubernetes/managed-files.ts'
import { K3S_CONFIG_HEADER, type K3sConfig } from './arguments.ts'
import { parseK3sConfigFile } from './parse-config-file.ts'

export interface DropIns {
  /** The readable drop-ins, in the order in which k3s reads them, with the bytes that were parsed. */
  readonly files: readonly (K3sConfigFile & { readonly bytes: Buffer })[]
  readonly unreadable: readonly { readonly path: string; readonly reason: string }[]
}

/** The path of muster's own drop-in. Its name sorts after all names that begin with an ASCII letter or a digit. */
export const lastDropInPath = (configPath: string): string => join(`${configPath}.d`, '~muster.yaml')

export function readDropIns(configPath: string): DropIns {
  const files: DropIns['files'][number][] = []
  const unreadable: DropIns['unreadable'][number][] = []
  const paths = listDirectoryNames(`${configPath}.d`)
    .filter((name) => name === UNREADABLE_ENTRY || /\.ya?ml$/i.test(name))
    .sort()
    .map((name) => join(`${configPath}.d`, name))

  for (const path of paths.filter((candidate) => candidate !== lastDropInPath(configPath))) {
    try {
      const stats = statSync(path)
      if (stats.isDirectory()) continue
      if (stats.size > DROP_IN_BYTES_MAX) throw new Error('it is larger than 1 MiB')

      // A link to /dev/null masks a drop-in.
      const bytes = stats.isFile() ? readFileSync(path) : Buffer.alloc(0)
      files.push(parseCached(path, bytes))
    } catch (error) {
      unreadable.push({ path, reason: errorText(error) })
    }
  }
  return { files, unreadable }
}

const DROP_IN_BYTES_MAX = 2 ** 20
const CACHED_FILES_MAX = 64
const parsedFiles = new Map<string, DropIns['files'][number]>()

/** Each poll reads the drop-ins several times, and parsing YAML is slow. */
function parseCached(path: string, bytes: Buffer): DropIns['files'][number] {
  const cached = parsedFiles.get(path)
  if (cached?.bytes.equals(bytes) === true) return cached

  const file = { ...parseK3sConfigFile(path, bytes.toString()), bytes }
  setBounded(parsedFiles, path, file, CACHED_FILES_MAX)
  return file
}

/** Returns what the owner has set for k3s on this machine, in the cluster's settings and in readable drop-ins. */
export const ownerK3sSettings = (
  settings: KubernetesSettings | null,
  role: K3sRole,
  configPath: string,
): K3sSettings => k3sSettings({ args: [], ...settings?.[role], role, files: readDropIns(configPath).files })

/** For each list that muster adds to, returns what an item is about. The owner's item on the same subject wins. */
const SUBJECT_OF_ITEM: Readonly<Record<string, (item: string) => string>> = {
  'tls-san': (name) => name,
  'node-label': (label) => label.replace(/=.*/s, ''),
  'node-taint': (taint) => taint.replace(/=[^:]*/, ''),
  // etcd accepts these two only in a certain ratio.
  'etcd-arg': (argument) =>
    componentArgument(argument).name.replace('election-timeout', 'heartbeat-interval'),
}

/**
 * A drop-in without `key+` replaces muster's list. muster then appends its items again, in a drop-in of its own.
 * Returns a warning if that fails, because the directory is the owner's and may be read-only.
 */
export async function restoreReplacedLists(
  configPath: string,
  configuration: K3sConfig,
): Promise<HostProblem[]> {
  const entries = Object.entries(configuration).map(
    ([key, value]) => [key, [value].flat().map(String)] as const,
  )
  const files = [{ path: configPath, entries }, ...readDropIns(configPath).files]
  const merged = k3sSettings({ role: 'server', args: [], files })

  const missing = Object.entries(SUBJECT_OF_ITEM).flatMap(([flag, subjectOf]) => {
    const subjects = new Set(merged.items(flag).map(subjectOf))
    const items = entries.find(([key]) => key === flag)?.[1].filter((item) => !subjects.has(subjectOf(item)))
    return items === undefined || items.length === 0 ? [] : [[`${flag}+`, items]]
  })

  const path = lastDropInPath(configPath)
  try {
    if (missing.length === 0) await removeManagedFile(path)
    else await writeManagedFile(path, `${K3S_CONFIG_HEADER}\n${stringify(Object.fromEntries(missing))}`)
    return []
  } catch (error) {
    return [listsNotRestored(path, errorText(error))]
  }
}

const listsNotRestored = (path: string, reason: string): HostProblem => ({
  code: 'k3s.setting-conflict',
  severity: 'warning',
  message: `muster cannot update ${path}, which restores the list items that other drop-ins replace: ${reason}`,
  hint: 'make the directory writable, or append to lists in your drop-ins, with `tls-san+` instead of `tls-san`',
})
