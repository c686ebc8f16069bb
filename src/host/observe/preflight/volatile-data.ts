/** Finds the configured directories for lasting data that a reboot would erase. */
import { realpath } from 'node:fs/promises'
import type { HostProblem } from '../../../core/base/problem.ts'
import { isKubernetes } from '../../../core/base/settings.ts'
import { DEFAULT_DATA_DIRECTORY } from '../../distribution/kubernetes/paths.ts'
import {
  volatileDirectories,
  volatileProblem,
} from '../../distribution/kubernetes/start/volatile-directories.ts'
import { ephemeralBootReason, volatileMountReason } from '../../state/ephemeral.ts'
import type { PreflightConfig } from './environment.ts'

export type FolderSettings = NonNullable<PreflightConfig['backups']>

type DataConfig = Pick<PreflightConfig, 'cluster' | 'k3s' | 'mayServe' | 'settings' | 'backups' | 'root'>

/** Reports the first such directory. */
export async function volatileDataProblems({
  cluster,
  k3s,
  mayServe,
  settings,
  backups,
  root = '/',
}: DataConfig): Promise<HostProblem[]> {
  // A recovery or live system keeps nothing, and reports that as a problem of its own.
  if (settings?.allowEphemeral === true || ephemeralBootReason(root) !== null) return []

  const kind = cluster.distribution
  const [directory] = isKubernetes(kind)
    ? volatileDirectories(
        { kind, role: mayServe ? 'server' : 'agent' },
        k3s.dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind],
        cluster.k3s,
        root,
      )
    : []
  if (directory !== undefined) return [volatileProblem(directory)]
  return backups === undefined || !mayServe ? [] : await volatileFolderProblems(backups, root)
}

export async function volatileFolderProblems(
  { folder, refusesVolatileFolder }: FolderSettings,
  root = '/',
): Promise<HostProblem[]> {
  if (folder === null || refusesVolatileFolder !== true) return []

  // The folder may be a hanging network share, so it is resolved asynchronously. A missing folder is never written.
  const path = await realpath(folder).catch(() => null)
  const reason = path === null ? null : volatileMountReason(path, root)
  return reason === null
    ? []
    : [volatileProblem({ path: folder, contents: 'backups', setting: 'backups.folder', reason })]
}
